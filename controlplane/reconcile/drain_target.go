package reconcile

import (
	"slices"

	"tarn/controlplane/schedule"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A drain with a target replaces one host by another. A replica waits if the target has no room for it. It goes to
// another host only if the target has a replica of its share already, or if the target's zone has one.

// target returns the target of the drain of rep's host; nil if there is none.
func (l *layout) target(rep *tarnv1.Replica) *tarnv1.DrainTarget {
	return l.hostForDrain(rep.GetHostId()).GetDrainTarget()
}

// onTarget reports whether other is on the target of the drain of rep's host.
func (l *layout) onTarget(rep, other *tarnv1.Replica) bool {
	t := l.target(rep)
	return t != nil && other.GetHostId() == t.GetHostId() && (t.GetPool() == "" || t.GetPool() == other.GetPool())
}

// readyOnTarget returns a replica in sync on the target of the drain of rep's host, or nil.
func (l *layout) readyOnTarget(rep *tarnv1.Replica) *tarnv1.Replica {
	return l.find(func(o *tarnv1.Replica) bool { return l.onTarget(rep, o) && o != rep && l.good(o) })
}

// goesToTarget reports whether the heir of rep has to be on the target of its drain.
func (l *layout) goesToTarget(rep *tarnv1.Replica) bool {
	t := l.target(rep)
	if t == nil || onHost(l.home, t.GetHostId()) {
		return false
	}
	host, _ := l.view.Host(t.GetHostId())
	pools := slices.DeleteFunc(slices.Clone(host.GetPools()), func(p *tarnv1.Pool) bool { return t.GetPool() != "" && t.GetPool() != p.GetName() })
	return len(pools) == 0 || slices.ContainsFunc(pools, func(p *tarnv1.Pool) bool { return l.suits(rep, schedule.ZoneOf(host, p)) })
}

// targetName returns the target of the drain of rep's host as schedule.Request.OnlyHost, or "".
func (l *layout) targetName(rep *tarnv1.Replica) string {
	t := l.target(rep)
	if host, ok := l.view.Host(t.GetHostId()); ok && t.GetPool() != "" {
		return host.GetName() + "#" + t.GetPool()
	}
	return t.GetHostId()
}

// givenUp reports whether a host is silent, and an operator has agreed to go on without it.
func (r *round) givenUp(hostID string) bool {
	if !r.hostForDrain(hostID).GetDrainTarget().GetForce() {
		return false
	}
	_, silent := r.hostSilence(hostID)
	return silent
}

// finishGivenUp removes the share's replicas that only wait for a given-up host to delete them.
func (r *round) finishGivenUp(s *shareFacts) {
	for _, rep := range s.replicas {
		if deleting(rep) && rep.GetRemovalCheck() == nil && r.givenUp(rep.GetHostId()) && rep.GetId() != s.owner() && !s.holdsBack(rep) {
			r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{
				Id: rep.GetId(), ExpectedRevision: rep.GetRevision(), Force: true,
				Automatic: rep.GetReplaced() && !raftfsm.Mirrored(s.Share), // it was to be put aside
			}}})
		}
	}
}
