package reconcile

import (
	"slices"
	"strings"
	"time"

	"tarn/controlplane/assignment"
	"tarn/internal/asof"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// An instant includes which members there were, and their names. Each round has a digest of those, its shape, and a
// copy reports that of its instant. The copy keeps that shape until its instant moves on.

const (
	// departurePatience is how long a destroyed member stays for copies that are behind. One that receives gets the RPO.
	departurePatience = 2 * time.Minute
	// maxOffInstant limits LossReport.members_off_instant.
	maxOffInstant = 20
	// A revert to the instant takes about levelTime for each level of the tree, and memberTime for each dataset.
	levelTime  = 2 * time.Second
	memberTime = 200 * time.Millisecond
)

// nameOn returns the name that a member has in the tree of root, a replica of its group's share.
func (r *round) nameOn(m *tarnv1.Share, root *tarnv1.Replica) string {
	return asof.NameBelow(raftfsm.TreeRoot(root), r.view.Beside(m, root).GetDataset(), m.GetMemberName())
}

// shapeOn returns the digest of the members and names with which a copy would take over.
func (r *round) shapeOn(group *shareFacts, root *tarnv1.Replica) uint32 {
	shape := asof.Shape{group.GetId(): ""}
	for _, m := range r.view.MembersOf(group.Share) {
		if raftfsm.HasData(r.view.Beside(m, root)) {
			shape[m.GetId()] = r.nameOn(m, root)
		}
	}
	return shape.Digest()
}

// canKeepInstant reports whether root is a copy that would take a group over at one instant.
func canKeepInstant(group *shareFacts, root *tarnv1.Replica) bool {
	return group.GetTree() != nil && raftfsm.OneInstant(group.Share) && root != nil && root.GetId() != group.owner() && !raftfsm.IsOffsite(root)
}

// hasOtherShape reports whether a copy is known to have other members or names than its instant.
func (r *round) hasOtherShape(group *shareFacts, root *tarnv1.Replica) bool {
	shape := group.report(root.GetId()).GetInstantShape()
	return canKeepInstant(group, root) && shape != 0 && shape != r.shapeOn(group, root)
}

// keepsShape reports whether a copy has the members and names of its instant, or has yet to say which that is.
func (r *round) keepsShape(group *shareFacts, root *tarnv1.Replica) bool {
	if !canKeepInstant(group, root) || !raftfsm.HasData(root) {
		return false
	}
	report := group.report(root.GetId())
	unknown := report == nil || !report.GetAtInstant() && report.GetNewestShape() != 0
	return unknown || report.GetInstantShape() == r.shapeOn(group, root)
}

// holdsNames reports whether a copy follows no rename yet. It does when a forced promotion may get the newest data.
func (r *round) holdsNames(group *shareFacts, root *tarnv1.Replica) bool {
	p := group.fencing.GetPreparing()
	forced := p.GetConsent() != nil && !p.GetCancelled() && p.GetTargetReplicaId() == root.GetId()
	return r.keepsShape(group, root) && (!forced || r.ownerSilent(group) || !r.ownerHeardAfter(group, p.GetSince().AsTime()))
}

// ownerHeardAfter reports whether the owner's host has reported after a time. One that has just died is not silent yet.
func (r *round) ownerHeardAfter(s *shareFacts, t time.Time) bool {
	seen := r.obs.Hosts[s.replica(s.owner()).GetHostId()]
	return seen != nil && seen.At.After(t)
}

// holdsDepartures reports whether the destroyed members of a group stay, because its copies need them for their instants.
// That ends when one copy has a round without them, since they would hold its instant back.
func (r *round) holdsDepartures(group *shareFacts, departed []string) (holds bool) {
	if !raftfsm.OneInstant(group.Share) || len(departed) == 0 {
		return false
	}
	owner, staying := group.replica(group.owner()), asof.Shape{group.GetId(): ""}
	for _, m := range r.view.MembersOf(group.Share) {
		staying[m.GetId()] = r.nameOn(m, owner)
	}
	late := false
	for _, id := range departed {
		m, _ := r.view.Share(id)
		if delete(staying, id); !r.isDestroyedWithin(r.facts(m), max(departurePatience, assignment.RPO(m))) {
			return false
		}
		late = late || !r.isDestroyedWithin(r.facts(m), departurePatience)
	}
	for _, root := range group.replicas {
		if canKeepInstant(group, root) && r.hasRoundOf(group, root, staying) {
			return false
		}
		holds = holds || r.keepsShape(group, root) && (!late || r.treeReceives(group, root))
	}
	return holds
}

// treeReceives reports whether any dataset of a copy has received data lately.
func (r *round) treeReceives(group *shareFacts, root *tarnv1.Replica) bool {
	for _, rep := range r.takers(group, root) {
		if !r.receivesNothing(rep) {
			return true
		}
	}
	return !r.receivesNothing(root)
}

func (r *round) isDestroyedWithin(m *shareFacts, d time.Duration) bool {
	missing := m.report(m.owner()).GetError()
	return missing.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING && r.within(missing.GetSince(), d)
}

// hasRoundOf reports whether those members of a shape that have data beside root have all received a round of that shape.
func (r *round) hasRoundOf(group *shareFacts, root *tarnv1.Replica, shape asof.Shape) bool {
	digest := shape.Digest()
	for m, rep := range r.takers(group, root) {
		if _, stays := shape[m.GetId()]; stays && m.report(rep.GetId()).GetNewestShape() != digest {
			return false
		}
	}
	return group.report(root.GetId()).GetNewestShape() == digest
}

// offInstant returns LossReport.members_off_instant for a copy. The shapes decide, and times only find the names, except
// for the stored rounds of 0.8, which have no shape.
func (r *round) offInstant(group *shareFacts, root *tarnv1.Replica) (names []string) {
	if !canKeepInstant(group, root) {
		return nil
	}
	report, owner := group.report(root.GetId()), group.replica(group.owner())
	differs, taken := report.GetInstantShape() != r.shapeOn(group, root), report.GetHeadCreatedAt().GetSeconds()
	for _, m := range r.view.MembersOf(group.Share) {
		rep, stays := r.view.Beside(m, root), m.GetStays()
		renamed := len(stays) > 1 && stays[len(stays)-1].GetFromSeconds() >= taken || r.nameOn(m, root) != r.nameOn(m, owner)
		if !raftfsm.HasData(rep) || !r.facts(m).report(rep.GetId()).GetAtInstant() || rep.GetWantedDataset() != "" || differs && renamed {
			names = append(names, m.GetName())
		}
	}
	former := slices.DeleteFunc(slices.Clone(group.GetStays()), func(s *tarnv1.MemberStay) bool { return s.GetUntilSeconds() == 0 })
	for i, stay := range slices.Backward(former) {
		onlyCause := len(names) == 0 && i == len(former)-1 && report.GetInstantShape() != 0 // a clock is wrong
		if differs && (stay.GetUntilSeconds() >= taken || onlyCause) {
			names = slices.Insert(names, 0, group.GetName()+"/"+stay.GetName())
		}
	}
	if len(names) == 0 && r.hasOtherShape(group, root) {
		names = []string{group.GetName()}
	}
	return names[:min(len(names), maxOffInstant)]
}

// revertTime returns how long the members of a share may take to go back to their instant. A parent goes first.
func (r *round) revertTime(share *tarnv1.Share) time.Duration {
	members := r.view.MembersOf(share)
	if !raftfsm.OneInstant(share) || len(members) == 0 {
		return 0
	}
	levels := 0
	for _, m := range members {
		levels = max(levels, strings.Count(m.GetMemberName(), "/")+2)
	}
	return time.Duration(levels)*levelTime + time.Duration(len(members)+1)*memberTime
}

// unrenamed returns a member whose copy beside root still has the name of its instant, or nil.
func (r *round) unrenamed(group *shareFacts, root *tarnv1.Replica) *tarnv1.Share {
	for _, m := range r.view.MembersOf(group.Share) {
		if canKeepInstant(group, root) && r.nameOn(m, root) != m.GetMemberName() {
			return m
		}
	}
	return nil
}
