package local

import (
	"cmp"
	"fmt"
	"strings"
	"text/tabwriter"

	"tarn/cmd/tarn/dev"
)

type devStatus struct{}

// devProcess describes one process of a local cluster in JSON and YAML output.
type devProcess struct {
	Name    string   `json:"name"`
	Kind    string   `json:"kind"`
	State   string   `json:"state"`
	PID     int      `json:"pid"` // 0 while it is down
	Address string   `json:"address,omitempty"`
	Metrics string   `json:"metrics,omitempty"`
	Zone    string   `json:"availability_zone,omitempty"`
	Pools   []string `json:"pools,omitempty"`
	// NFS is the address of the node's NFS server.
	NFS string `json:"nfs,omitempty"`
	// Host is set for a storage process: the name of the agent whose pools it serves.
	Host string `json:"host,omitempty"`
}

func (c *devStatus) Run(a *App, d *DevCmd) error {
	cluster, err := d.open(a)
	if err != nil {
		return err
	}
	var all []devProcess
	for _, n := range append(cluster.Nodes(), cluster.Storages()...) {
		all = append(all, describeProcess(cluster, n))
	}
	switch {
	case a.Quiet:
		for _, p := range all {
			fmt.Fprintln(a.Stdout, p.Name)
		}
		return nil
	case a.Output != "table":
		return a.PrintMachine(a.Stdout, all)
	}
	tw := tabwriter.NewWriter(a.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "NODE\tSTATE\tPID\tADDRESS\tMETRICS\tNFS\tZONE\tPOOLS")
	for _, p := range all {
		pools := strings.Join(p.Pools, ",")
		if p.Host != "" {
			pools = "of " + p.Host
		}
		fmt.Fprintf(tw, "%s\t%s\t%d\t%s\t%s\t%s\t%s\t%s\n", p.Name, p.State, p.PID,
			cmp.Or(p.Address, "-"), cmp.Or(p.Metrics, "-"), cmp.Or(p.NFS, "-"), cmp.Or(p.Zone, "-"), cmp.Or(pools, "-"))
	}
	return tw.Flush()
}

func describeProcess(cluster *dev.Cluster, n dev.Node) devProcess {
	p := devProcess{Name: n.Name, Kind: string(n.Kind), Zone: n.Zone, Pools: n.Pools, Host: n.Host}
	p.State, p.PID = cluster.State(n.Name)
	if n.Kind != dev.Storage {
		p.Address, p.Metrics = n.Address(), "http://"+n.Admin()+"/metrics"
	}
	if n.NFS != 0 {
		p.NFS = fmt.Sprintf("%s:%d", n.IP, n.NFS)
	}
	return p
}
