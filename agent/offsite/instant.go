package offsite

import (
	"cmp"
	"maps"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// With tarn:one_instant a turn ends before the next one begins, so that a slow member arrives at a round that the others
// have, too. A member that fails holds no other back.

// waitsForFellows reports whether other members have to finish the turn before this one pulls. A new member goes last,
// since it would otherwise have only a round that the others lack.
func (p *Pace) waitsForFellows() bool {
	if !p.Assignment.GetOneInstant() || p.due && len(p.Rounds) > 0 {
		return false
	}
	return !p.group.all(func(other *Pace) bool {
		bothNew := p.due && len(other.Rounds) == 0
		return !other.due || other.passed || bothNew
	})
}

// tellFellows wakes the other members after a change that may end their wait, or move the instant.
func (g *group) tellFellows(p *Pace) {
	if p.Assignment.GetOneInstant() {
		g.wake(func(other *Pace) bool { return other != p })
	}
}

// Instant implements replicate.Pace.
func (p *Pace) Instant() (round uint64, known bool) {
	assigned := p.turns.Assigned()
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	standing := map[string]*Pace{}
	for member := range p.group.members {
		standing[member.Assignment.GetReplicaId()] = member
	}
	var members []*Pace
	for _, a := range assigned {
		if !p.movesWith(a) {
			continue
		}
		member := standing[a.GetReplicaId()]
		if member == nil || p.Assignment.GetSeal() && (!member.Sealed || member.Assignment.GetOpId() != a.GetOpId()) {
			return 0, false
		}
		members = append(members, member)
	}
	return commonRound(members), slices.Contains(members, p)
}

// movesWith reports whether a promotion of the replica takes another one along.
func (p *Pace) movesWith(a *tarnv1.Assignment) bool {
	own := p.Assignment
	if a.GetGroupId() != own.GetGroupId() || a.GetPool() != p.pool {
		return false
	}
	if own.GetSeal() {
		return a.GetOpId() == own.GetOpId()
	}
	return a.GetRole() == tarnv1.Role_ROLE_SECONDARY || a.GetSeal()
}

// commonRound returns the newest round that the members share, or 0. It leaves out a member that shares none with those
// that were here before it, as a new one.
func commonRound(members []*Pace) (newest uint64) {
	var common map[uint64]zfs.Version
	for _, p := range bySeniority(members) {
		shared := maps.Clone(p.Rounds)
		if common != nil {
			maps.DeleteFunc(shared, func(id uint64, _ zfs.Version) bool { return common[id].GUID == 0 })
		}
		if len(shared) > 0 {
			for id, v := range shared {
				v.CreateTXG = max(v.CreateTXG, common[id].CreateTXG) // when the round was complete
				shared[id] = v
			}
			common = shared
		}
	}
	for id, v := range common {
		if cmp.Or(cmp.Compare(v.CreateTXG, common[newest].CreateTXG), cmp.Compare(id, newest)) > 0 {
			newest = id
		}
	}
	return newest
}

// bySeniority orders members by the arrival of their oldest rounds. All are on one pool.
func bySeniority(members []*Pace) []*Pace {
	oldest := map[*Pace]uint64{}
	for _, p := range members {
		for _, v := range p.Rounds {
			oldest[p] = min(cmp.Or(oldest[p], v.CreateTXG), v.CreateTXG)
		}
	}
	return slices.SortedFunc(slices.Values(members), func(a, b *Pace) int {
		return cmp.Or(cmp.Compare(oldest[a], oldest[b]), cmp.Compare(a.Assignment.GetReplicaId(), b.Assignment.GetReplicaId()))
	})
}
