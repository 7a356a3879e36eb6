package reconcile

import (
	"tarn/controlplane/observe"
	"tarn/raftfsm"
)

// DrainBlockers returns the reasons why the drain of a host waits.
func DrainBlockers(policy Policy, view *raftfsm.View, observed *observe.Snapshot, hostID string) []string {
	h, _ := view.Host(hostID)
	return PreviewDrain(policy, view, observed, h, nil).Blockers
}
