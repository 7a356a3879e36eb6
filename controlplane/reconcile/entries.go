package reconcile

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// Lease renewals wait while an entry of the log is applied, so a round cuts its transitions into entries of about this
// size.
const (
	itemsPerEntry = 1000
	// itemsPerHost is the weight of a host's transition, which visits all its replicas.
	itemsPerHost = 50
)

// cutIfFull begins another entry if the present one is full. Call it between two shares, so that a message stays with
// its transition.
func (r *round) cutIfFull() {
	b := r.batch
	if itemsPerHost*len(b.Hosts)+len(b.Snapshots)+len(b.Replicas)+len(b.Shares)+len(b.Purges)+len(b.Removals)+len(b.Messages) >= itemsPerEntry {
		r.full, r.batch = append(r.full, b), &raftv1.Transitions{}
	}
}

// commands returns the round's transitions, and then its other commands.
func (r *round) commands() (all []*raftv1.Command) {
	for _, batch := range append(r.full, r.batch) {
		if proto.Size(batch) > 0 {
			all = append(all, r.command(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: batch}}))
		}
	}
	for rest := r.rest; len(rest) > 0; {
		n := slices.IndexFunc(rest, func(c *raftv1.Command) bool { return !advancesPromotion(c) })
		if n < 0 {
			n = len(rest)
		}
		r.sortByTarget(rest[:n])
		rest = rest[max(n, 1):]
	}
	return append(all, r.rest...)
}

// sortByTarget sorts steps of promotions by the host that takes over. That host then gets its changes in one poll, and
// answers them with one report and one renewal. Activations come first, since they end a client's wait.
func (r *round) sortByTarget(steps []*raftv1.Command) {
	hosts := make(map[*raftv1.Command]string, len(steps))
	for _, c := range steps {
		hosts[c] = r.targetHost(c)
	}
	stepsLeft := func(c *raftv1.Command) int {
		if c.GetActivate() != nil {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(steps, func(a, b *raftv1.Command) int {
		return cmp.Or(cmp.Compare(stepsLeft(a), stepsLeft(b)), cmp.Compare(hosts[a], hosts[b]))
	})
}

func (r *round) targetHost(c *raftv1.Command) string {
	share, _ := r.view.Share(cmp.Or(
		c.GetCommitDemotion().GetShareId(), c.GetCommitSeal().GetShareId(), c.GetCommitProof().GetShareId(), c.GetActivate().GetShareId()))
	target, _ := r.view.Replica(cmp.Or(c.GetPromoteReplica().GetId(), share.GetFencing().GetTargetReplicaId()))
	return target.GetHostId()
}
