package retention

import (
	"slices"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// unknownAge is the place of a rule for snapshots that do not say when they were taken.
const unknownAge = -1

// grid says which rule keeps which snapshot, by GUID. Snapshots are in the order of createtxg.
//
// Boundaries are points of the calendar, not of the past as seen from now, and a later rule's
// distance is a multiple of an earlier one's. So the result does not depend on how often or when
// retention ran before.
func (p policy) grid(snaps []zfs.Version, now time.Time) map[zfs.GUID]int {
	kept := map[zfs.GUID]int{}
	if len(p.rules) == 0 {
		return kept
	}
	var ageing []zfs.Version
	for _, s := range snaps {
		switch {
		case !p.ages(s):
		case s.Creation.IsZero():
			kept[s.GUID] = unknownAge
		default:
			ageing = append(ageing, s)
		}
	}
	p.keepFirsts(ageing, now, kept)
	// tarn's snapshots and those of other tools are thinned apart: another tool may destroy its own.
	next := map[bool]time.Time{}
	for _, s := range slices.Backward(ageing) {
		foreign := naming.IsForeign(s.Name)
		if i := slices.IndexFunc(p.rules, func(r keepRule) bool { return r.keeps(s.Creation, next[foreign], now, foreign) }); i >= 0 {
			kept[s.GUID] = i
		}
		next[foreign] = s.Creation
	}
	return kept
}

// keeps reports whether a rule keeps a snapshot that was taken at from, and whose successor was taken
// at until (zero: there is none). tarn takes snapshots only when data change, so the snapshot is the
// share's state for all that time, however long ago it was taken. A foreign one is not known to be:
// it stands for one stretch at most.
func (r keepRule) keeps(from, until, now time.Time, foreign bool) bool {
	oneStretch := from.Add(r.every)
	switch {
	case until.IsZero() && !foreign:
		return true
	case until.Before(from), foreign && until.After(oneStretch): // none, or the clock was set back
		until = oneStretch
	}
	if r.every <= 0 {
		return now.Sub(until) <= r.upTo
	}
	boundary := time.Unix(0, floor(until.UnixNano()-1, int64(r.every))*int64(r.every))
	return !boundary.Before(from) && now.Sub(boundary) <= r.upTo
}

// keepFirsts adds the snapshots that stay by the rule of released builds: the first of each stretch,
// until its age ends. It holds for those that such a build may have kept: tarn's without a time in
// their name, and foreign ones from before the first with a time.
func (p policy) keepFirsts(ageing []zfs.Version, now time.Time, kept map[zfs.GUID]int) {
	type stretch struct {
		rule int
		at   int64
	}
	taken, upgraded := map[stretch]bool{}, false
	for _, s := range ageing {
		timed := naming.HasTime(s.Name)
		upgraded = upgraded || timed
		if timed || upgraded && naming.IsForeign(s.Name) {
			continue
		}
		mine := slices.IndexFunc(p.rules, func(r keepRule) bool { return now.Sub(s.Creation) <= r.upTo })
		for i, r := range p.rules {
			key := stretch{rule: i}
			if r.every > 0 {
				key.at = floor(s.Creation.UnixNano(), int64(r.every))
			}
			if i == mine && (r.every <= 0 || !taken[key]) {
				kept[s.GUID] = i
			}
			taken[key] = true
		}
	}
}

// floor divides towards the past, on both sides of 1970.
func floor(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}

// Kept returns the snapshots that a policy would keep on a copy which had received all of versions.
// With sparse, rules that keep every snapshot are left out.
func Kept(keep *tarnv1.KeepPolicy, versions zfs.History, now time.Time, sparse bool) map[zfs.GUID]bool {
	p := policyOf(keep)
	p.received = Always
	p.rules = slices.DeleteFunc(p.rules, func(r keepRule) bool { return sparse && r.every <= 0 })
	kept := map[zfs.GUID]bool{}
	for guid := range p.grid(versions, now) {
		kept[guid] = true
	}
	return kept
}

// awaited names, for each snapshot that a peer's policy keeps and that the peer has not received, one
// such peer. A peer whose newest snapshot is not known here lacks them all.
func awaited(peers []*tarnv1.Peer, versions zfs.History, now time.Time) map[zfs.GUID]string {
	lacking := map[zfs.GUID]string{}
	for _, peer := range peers {
		if peer.GetKeep() == nil {
			continue
		}
		kept := Kept(peer.GetKeep(), versions, now, false)
		for _, v := range slices.Backward(versions) {
			if v.GUID == zfs.GUID(peer.GetHeadGuid()) {
				break
			}
			if kept[v.GUID] && !v.Creation.Before(peer.GetHistorySince().AsTime()) {
				lacking[v.GUID] = peer.GetReplicaId()
			}
		}
	}
	return lacking
}
