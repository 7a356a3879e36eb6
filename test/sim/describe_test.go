package sim

import (
	"fmt"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// describe notes the cluster's own account of its trouble.
func (w *world) describe() {
	status, err := ask(w, w.api.Operator.GetStatus, &tarnv1.GetStatusRequest{})
	if err != nil {
		w.note("    status: %v", err)
	}
	for _, text := range status.GetProblems() {
		w.note("    problem: %s", text)
	}
}

// describeShares notes the records of the log, and the newest snapshots on the pools.
func (w *world) describeShares() {
	o := &w.oracle
	for s := range o.log.Shares() {
		w.note("  # %s: %s in epoch %d, with %d losses", s.GetName(), o.log.ShareStatus(s), s.GetFencing().GetEpoch(), len(s.GetLosses()))
		for _, r := range o.log.ReplicasOfShare(s.GetId()) {
			w.note("  #   %s %s: %s %s %s", o.placeOf(r), datasetName(r), r.GetStatus(), r.GetReplicaState(), r.GetError().GetMessage())
		}
	}
	for _, d := range o.history.datasets {
		if len(d.snapshots) > 0 {
			w.note("  # %s %s: %s", d.machine.name, d.name, o.describeSnapshots(d.snapshots[max(0, len(d.snapshots)-*shown):]))
		}
	}
}

// describeSnapshots gives the time of each snapshot, and that of its last write.
func (o *oracle) describeSnapshots(all []*holding) string {
	var words []string
	for _, h := range all {
		kind, written := "", "-"
		if h.foreign {
			kind = "tool"
		} else if _, is := o.history.usersSnapshots[h.guid]; is {
			kind = "user"
		}
		if h.version != nil {
			written = o.clock(h.version.at)
		}
		words = append(words, fmt.Sprint(kind, "@", o.clock(h.creation), "=", written))
	}
	return strings.Join(words, " ")
}
