package local

import (
	"cmp"
	"fmt"
	"io"
	"strconv"

	"tarn/agent/conf"
	"tarn/cmd/tarn/install"
)

// hostAddresses are the names or IP addresses at which a storage host is reached.
type hostAddresses struct{ replication, clients string }

func addressesOfAgent(cfg conf.Config) hostAddresses {
	return hostAddresses{cfg.ReplicationHost(), cfg.ExportHost}
}

// after returns the addresses that follow from the flags. node is the present address of the machine's node, if it has
// one, and has reports whether the machine has an address.
//
// --address leaves replication on a network of its own, and leaves clients an address that the machine still has.
func (now hostAddresses) after(c *SetupCmd, node string, has func(string) bool) hostAddresses {
	next := now
	if c.Address != "" {
		main := cmp.Or(node, now.replication)
		if now.replication == main || !has(now.replication) {
			next.replication = c.Address
		}
		if (now.clients == main || now.clients == now.replication) && !has(now.clients) {
			next.clients = c.Address
		}
	}
	return hostAddresses{cmp.Or(c.ReplicationAddress, next.replication), cmp.Or(c.ClientAddress, next.clients)}
}

// warnOfCable is for a host without a node that lacks the address of its clients. Either that has changed, and
// --address takes replication off its cable, or clients come through a NAT.
func (now hostAddresses) warnOfCable(a *App, c *SetupCmd, has func(string) bool) {
	if c.Address == "" || c.ReplicationAddress+c.ClientAddress != "" || c.Address == now.replication || !has(now.replication) || has(now.clients) {
		return
	}
	fmt.Fprintf(a.Stderr, "warning: replication leaves %s, and clients keep %s, which this machine does not have\n", now.replication, now.clients)
	fmt.Fprintf(a.Stderr, "next, unless they come through a NAT: tarn setup --replication-address %s --client-address %s\n", now.replication, c.Address)
}

// agentAddressSteps returns the steps that write an agent's addresses into its file. If they are interrupted, clients
// do not get the address for replication.
func agentAddressSteps(cfg conf.Config) []step {
	advertise := setStep(install.AgentFile, "advertise", strconv.Quote(cfg.Advertise))
	if cfg.HasTwoAddresses() {
		return []step{setStep(install.AgentFile, "export_host", strconv.Quote(cfg.ExportHost)), advertise}
	}
	return []step{advertise, unsetStep(install.AgentFile, "export_host")}
}

// explain says who has to reach which address, if they differ.
func (h hostAddresses) explain(w io.Writer) {
	if h.clients == h.replication {
		return
	}
	fmt.Fprintf(w, "clients mount from %s; `tarn setup --client-address ADDRESS` changes that\n", h.clients)
	fmt.Fprintf(w, "other hosts copy from %s; each one with a copy of this host's shares has to reach that address, an off-site host too\n", h.replication)
}
