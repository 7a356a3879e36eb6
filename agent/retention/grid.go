package retention

import (
	"slices"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// These stand in for the index of the rule that keeps a snapshot.
const (
	// unknownAge is for a snapshot without a creation time.
	unknownAge = -1
	// provesMisdating is for a snapshot without which later ones would seem to have expired.
	provesMisdating = -2
	// newestMarked is for the newest state that `tarn mark` has taken.
	newestMarked = -3
)

// grid returns the snapshots that the policy keeps, each with the index of the rule that keeps it.
// snaps must be ordered by createtxg.
//
// Interval boundaries are fixed points in time, not relative to now, and each rule applies from the age 0 on.
// So the result does not depend on how often or when retention ran before.
func (p policy) grid(snaps []zfs.Version, now time.Time) map[zfs.GUID]int {
	kept := map[zfs.GUID]int{}
	for _, s := range slices.Backward(snaps) {
		if s.Kind == zfs.KindSnapshot && naming.IsMarked(s.Name) {
			kept[s.GUID] = newestMarked
			break
		}
	}
	if len(p.rules) == 0 {
		return kept
	}
	var ageing []zfs.Version
	for _, s := range snaps {
		switch {
		case !p.keepsByAge(s):
		case s.Creation.IsZero():
			kept[s.GUID] = unknownAge
		default:
			ageing = append(ageing, s)
		}
	}
	p.keepFirsts(ageing, now, kept)
	p.keepLasts(ageing, now, kept)
	if dated, changed := Redated(ageing, now); changed { // a snapshot stays by either of its possible times
		p.keepLasts(dated, now, kept)
		for _, proof := range misdated(ageing, now) {
			kept[proof] = provesMisdating
		}
		delete(kept, 0)
	}
	return kept
}

// series are the snapshots that are thinned together.
type series int

const (
	// ofTarn are tarn's own. Those ofOthers are apart from them, because another tool may destroy its snapshots.
	ofTarn series = iota
	ofOthers
	// ofMarks are apart, so that each boundary also has a consistent state.
	ofMarks
)

func seriesOf(name string) series {
	switch {
	case naming.IsMarked(name):
		return ofMarks
	case naming.IsForeign(name):
		return ofOthers
	}
	return ofTarn
}

// keepLasts adds to kept the state of each series at each boundary.
func (p policy) keepLasts(ageing []zfs.Version, now time.Time, kept map[zfs.GUID]int) {
	next := map[series]time.Time{}
	for _, s := range slices.Backward(ageing) {
		own := seriesOf(s.Name)
		if i := slices.IndexFunc(p.rules, func(r keepRule) bool { return r.keeps(s.Creation, next[own], now, own == ofOthers) }); i >= 0 {
			kept[s.GUID] = i
		}
		next[own] = s.Creation
	}
}

// keeps reports whether the rule keeps a snapshot taken at from, whose successor was taken at until
// (zero if there is none). tarn takes snapshots only when data change, so its snapshot represents the
// share's state for that whole period, however long. That is not known of another tool's snapshot,
// which represents at most one interval.
func (r keepRule) keeps(from, until, now time.Time, foreign bool) bool {
	oneStretch := from.Add(r.every)
	switch {
	case until.IsZero() && !foreign:
		return true
	case until.Before(from), foreign && until.After(oneStretch): // no successor, a clock set back, or a long gap
		until = oneStretch
	}
	if r.every <= 0 {
		return now.Sub(until) <= r.upTo
	}
	boundary := time.Unix(0, floor(until.UnixNano()-1, int64(r.every))*int64(r.every))
	return !boundary.Before(from) && now.Sub(boundary) <= r.upTo
}

// earliestSuccessor returns the earliest time of a successor with which the rule still keeps a snapshot taken at from.
func (r keepRule) earliestSuccessor(from, now time.Time) time.Time {
	at := max(from.UnixNano(), now.Add(-r.upTo).UnixNano())
	if r.every > 0 {
		at = -floor(-at, int64(r.every)) * int64(r.every)
	}
	return time.Unix(0, at+1)
}

// keepFirsts adds to kept the snapshots that released builds would keep: the first of each interval,
// until it expires. It applies only to snapshots that such a build may have thinned: tarn's snapshots
// without a time in their name, and foreign ones older than the first snapshot with a time in its
// name.
func (p policy) keepFirsts(ageing []zfs.Version, now time.Time, kept map[zfs.GUID]int) {
	type stretch struct {
		rule int
		at   int64
	}
	taken, upgraded := map[stretch]bool{}, false
	for _, s := range ageing {
		timed := naming.HasTime(s.Name)
		upgraded = upgraded || timed
		if timed || upgraded && naming.IsForeign(s.Name) || naming.IsMarked(s.Name) {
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

// floor returns a/b rounded down, also for negative a (times before 1970).
func floor(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}

// Kept returns the snapshots that a policy, with its former ones, would keep on a copy which had received all
// of versions. With sparse, rules that keep every snapshot are left out.
func Kept(keep *tarnv1.KeepPolicy, versions zfs.History, now time.Time, sparse bool) map[zfs.GUID]bool {
	p, kept := policyOf(keep, now, Always), map[zfs.GUID]bool{}
	for _, part := range append(p.former, p) {
		part.rules = slices.DeleteFunc(part.rules, func(r keepRule) bool { return sparse && r.every <= 0 })
		for guid := range part.grid(versions, now) {
			kept[guid] = true
		}
		for guid := range part.named(versions) {
			kept[guid] = true
		}
	}
	for _, v := range versions {
		if p.followsSource(v) {
			kept[v.GUID] = true
		}
	}
	return kept
}

// Expiring counts the snapshots that a policy would remove from a dataset that is adopted now.
func Expiring(keep *tarnv1.KeepPolicy, versions zfs.History, received Periods, now time.Time) int {
	return len(input{versions: versions, policy: policyOf(keep, now, received), now: now}.decide().destroy)
}

// awaited returns the snapshots that some peer's policy keeps but that peer has not received, each
// with the id of one such peer. A peer whose newest snapshot is unknown here is assumed to lack them
// all.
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

// awaitTargets adds to in.awaited the snapshots that a peer has begun to receive: those that it pins, and that are newer
// than its head. A bookmark can be the base of a stream, but no transfer to it can be resumed.
func (in input) awaitTargets(peers []*tarnv1.Peer) {
	for _, peer := range peers {
		id, pinned := peer.GetReplicaId(), map[zfs.GUID]bool{}
		head := slices.IndexFunc(in.versions, func(v zfs.Version) bool { return v.GUID == zfs.GUID(peer.GetHeadGuid()) })
		if head < 0 && (peer.GetHeadGuid() != 0 || !peer.GetMayRest()) {
			continue
		}
		for _, v := range in.versions[head+1:] {
			if naming.CursorOwner(v) == id || v.Kind == zfs.KindSnapshot && slices.Contains(in.tags[v.Name], naming.HoldStep+id) {
				pinned[v.GUID] = v.GUID != zfs.GUID(peer.GetHeadGuid())
			}
		}
		for guid, target := range pinned {
			if target {
				in.awaited[guid] = id
			}
		}
	}
}
