package problem

import (
	"time"

	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
)

// portSettleTime is how long after its return a host's port may still be reported as closed.
const portSettleTime = time.Minute

// checkNFSPorts finds the hosts of copies whose NFS port is closed to the host of an active replica.
func (t *tally) checkNFSPorts() {
	closedTo := map[string]string{} // the name of a host, by the address that it cannot reach
	for h := range t.View.Hosts() {
		if seen, heard := t.Soft.Host(h.GetId()); heard && !isDown(h) {
			for _, address := range seen.ClosedNFSAddresses {
				closedTo[address] = h.GetName()
			}
		}
	}
	for h := range t.View.Hosts() {
		address := h.GetCapabilities()[config.NFSCapability]
		seen, heard := t.Soft.Host(h.GetId())
		if closedTo[address] == "" || !heard || isDown(h) || t.now.Sub(seen.BackAt) < portSettleTime {
			continue
		}
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NFS_PORT_CLOSED, about: aboutHost(h), command: "tarn doctor"},
			"host %s could not serve clients after a failover: %s cannot connect to its NFS server at %s. "+
				"Run `tarn doctor` there: a firewall may close that port, or the server may not run.", h.GetName(), closedTo[address], address)
	}
}

func isDown(h *tarnv1.Host) bool { return h.GetState() == tarnv1.HostState_HOST_STATE_DOWN }
