package raftfsm

import (
	"slices"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// canPledge reports whether a host's agent gives and uses pledges.
func canPledge(h *tarnv1.Host) bool { return h.GetCapabilities()["pledges"] == "true" }

// MayUsePledges reports whether a share is of a kind that can have Fencing.pledging.
func MayUsePledges(s *tarnv1.Share) bool { return !IsMember(s) && !Mirrored(s) && !IsBackup(s) }

// Alone reports whether a share has a standing right because no other host can take it over.
func Alone(s *tarnv1.Share) bool {
	f := s.GetFencing()
	return slices.Equal(f.GetPledging().GetReplicaIds(), []string{f.GetOwnerReplicaId()})
}

// Pledged returns the share whose pledges extend the lease of s: that of its group, or s itself.
func (s *state) Pledged(share *tarnv1.Share) *tarnv1.Share {
	if IsMember(share) {
		share, _ = s.Share(share.GetGroupId())
	}
	return share
}

// Bound reports whether the owner of a share stops when both the leader and the host of r refuse it. r may be nil.
func (s *state) Bound(share *tarnv1.Share, r *tarnv1.Replica) bool {
	pledged := s.Pledged(share)
	p := pledged.GetFencing().GetPledging()
	if p == nil {
		return true
	}
	if pledged != share {
		r = s.Beside(pledged, r)
	}
	host, _ := s.Host(r.GetHostId()) // after a downgrade it cannot report the end of its pledges
	return canPledge(host) && slices.Contains(p.GetBoundIds(), r.GetId())
}

// changePledging applies a PledgingChange. A list is not replaced during a promotion, which may rely on it.
func (tx *txn) changePledging(t *raftv1.ShareTransition) bool {
	s, _ := tx.s.Share(t.GetId())
	f, c := s.GetFencing(), t.GetPledging()
	if f == nil || f.GetEpoch() != c.GetExpectedEpoch() || f.GetPledging().GetVersion() != c.GetExpectedVersion() || c.GetTo() != nil && isFencing(s) {
		return false
	}
	next := changeShare(s)
	if c.GetTo() == nil {
		bind(next.GetFencing())
	} else {
		next.Fencing.Pledging = relisted(f.GetPledging(), c.GetTo())
	}
	owner, _ := tx.owner(s)
	if host, _ := tx.s.Host(owner.GetHostId()); !canPledge(host) && !MayStand(s) { // after a downgrade it may keep a standing right
		next.Fencing.OnIsolation = tarnv1.OnIsolation_ON_ISOLATION_ENDING
		next.Fencing.IsolationChanges++
	}
	tx.putShare(next)
	return true
}

// relisted returns the list that follows old. A first list is bound at once, since the owner can use no other.
func relisted(old, to *tarnv1.Pledging) *tarnv1.Pledging {
	next := proto.CloneOf(to)
	next.Wait = durationpb.New(max(old.GetWait().AsDuration(), to.GetWait().AsDuration()))
	next.BoundIds = slices.Clone(to.GetReplicaIds())
	if len(to.GetReplicaIds()) == 0 {
		next.BoundIds = old.GetBoundIds() // an empty list gives no right
	} else if old != nil {
		next.BoundIds = slices.DeleteFunc(next.BoundIds, func(id string) bool { return !slices.Contains(old.GetBoundIds(), id) })
	}
	return next
}

// bind records that the owner can use no list but the present one.
func bind(f *tarnv1.Fencing) {
	if listed := f.GetPledging().GetReplicaIds(); len(listed) > 0 {
		f.Pledging.BoundIds = slices.Clone(listed)
	} else {
		f.Pledging = nil
	}
}

// unbind prepares a state that may be older than the lists which the owners have.
func (s *state) unbind() {
	own := &token{}
	for _, share := range slices.Collect(s.shares.all()) {
		owner, _ := s.Replica(share.GetFencing().GetOwnerReplicaId())
		if host, _ := s.Host(owner.GetHostId()); s.minVersion >= Version12 && canPledge(host) && MayUsePledges(share) {
			next := changeShare(share)
			next.Fencing.Pledging = &tarnv1.Pledging{Wait: share.GetFencing().GetPledging().GetWait()}
			mutable(own, &s.shares).put(next)
		}
	}
}

// Surviving is the state machine of a node that recovers from a lost quorum, and whose log may lack its end.
type Surviving struct{ *FSM }

// Snapshot returns the state in which no replica is bound.
func (f Surviving) Snapshot() (raft.FSMSnapshot, error) {
	s := *f.published.Load()
	s.unbind()
	return &snapshot{s: &s}, f.Halted()
}
