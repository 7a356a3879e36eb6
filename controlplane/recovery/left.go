package recovery

import (
	"cmp"
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// arrivals has the copies that come back, by their datasets, and by the ids and names of their shares.
type arrivals map[string]*tarnv1.StoredCopy

// leftBehind returns the copies that neither come back nor belong to a share that is alive, and the lost shares that
// have no copy to come back from. With names, those are the ones of the named shares and their members.
func (r *planner) leftBehind(items []*Item) (left []*tarnv1.LeftCopy) {
	coming := arrivals{}
	for _, item := range items {
		for _, c := range item.copies {
			coming[c.GetDataset()], coming[c.GetShareId()], coming[c.GetName()] = c, c, c
		}
	}
	delete(coming, "") // a share may have no name
	alive, former := map[string]bool{}, map[string]bool{}
	for _, c := range r.copies {
		s, _ := r.View.Share(cmp.Or(c.GetLabel().GetGroupId(), c.GetShareId()))
		if _, judged := alive[s.GetId()]; !judged {
			alive[s.GetId()] = s != nil && coming[s.GetId()] == nil && r.checkAllLost(s, c) != nil
		}
		former[c.GetReplicaId()] = former[c.GetReplicaId()] || c.GetLeftAt() != nil
		if coming[c.GetDataset()] == nil && r.concerns(c, items, coming, alive[s.GetId()]) {
			left = append(left, r.leave(c, items, coming))
		}
	}
	for _, item := range items {
		left = append(left, r.neverCopied(item)...)
	}
	return append(left, r.withoutCopy(coming, former)...)
}

// concerns reports whether a copy that does not come back is worth naming. alive says that its share lives at home.
func (r *planner) concerns(c *tarnv1.StoredCopy, items []*Item, coming arrivals, alive bool) bool {
	if len(r.Request.GetNames()) > 0 {
		own := coming[c.GetShareId()]
		return own != nil && !own.GetDivergent() && !r.isCurrent(c, alive) || slices.ContainsFunc(items, func(item *Item) bool { return wasBelow(c, item.Root()) })
	}
	return !r.isCurrent(c, alive) && (c.GetRecorded() == nil || !isMemberCopy(c)) // the copy of a backup's group stands for its members
}

// isCurrent reports whether a copy still follows a share that is alive.
func (r *planner) isCurrent(c *tarnv1.StoredCopy, alive bool) bool {
	_, known := r.View.Replica(c.GetReplicaId())
	return known && alive && !c.GetDivergent()
}

// leave returns the entry of a copy that stays behind.
func (r *planner) leave(c *tarnv1.StoredCopy, items []*Item, coming arrivals) *tarnv1.LeftCopy {
	out := &tarnv1.LeftCopy{Name: c.GetName(), Dataset: c.GetDataset(), NewestAt: c.GetNewestAt(), Reason: coming.whyLeft(c)}
	above := slices.IndexFunc(items, func(item *Item) bool { return wasBelow(c, item.Root()) })
	switch {
	case above >= 0 && r.Request.GetAlone():
		out.Reason = tarnv1.LeftReason_LEFT_REASON_NOT_ASKED
		return out
	case r.lacksState(c):
		out.Reason = tarnv1.LeftReason_LEFT_REASON_NO_STATE
	}
	out.Missing = above >= 0 && coming[c.GetShareId()] == nil && r.wasThere(c, items[above])
	return out
}

// momentOf returns the time at which the tree of an item is asked for. With marked states it is just before the newest mark.
func (r *planner) momentOf(item *Item) time.Time {
	switch {
	case r.Request.GetAt() == nil:
		return r.Now
	case r.Request.GetConsistent():
		return item.GetMoment().AsTime().Add(-time.Nanosecond)
	}
	return r.Request.GetAt().AsTime()
}

// wasThere reports whether the dataset of a copy is known to have been in its tree at the moment of an item.
func (r *planner) wasThere(c *tarnv1.StoredCopy, item *Item) bool {
	at, left := r.momentOf(item), leftAt(c)
	if _, known := r.View.Share(c.GetShareId()); left == nil && (c.GetDivergent() || !known && r.Request.GetAt() == nil) {
		return false
	}
	oldest := cmp.Or(c.GetOldestAt(), c.GetAtTime().GetTakenAt())
	return oldest != nil && !oldest.AsTime().After(at) && (left == nil || left.AsTime().After(at))
}

// neverCopied returns the present members below the root of a new share of which the host has no copy at all.
func (r *planner) neverCopied(item *Item) (left []*tarnv1.LeftCopy) {
	root, has := item.Root(), map[string]bool{}
	if !item.fresh || r.Request.GetAlone() || isFormerMember(root) || root.GetDivergent() {
		return nil
	}
	for _, c := range r.copies {
		has[c.GetShareId()] = true
	}
	group, _ := r.View.Share(root.GetLabel().GetGroupId())
	for _, m := range r.View.MembersOf(group) {
		below := !isMemberCopy(root) || strings.HasPrefix(m.GetMemberName(), root.GetLabel().GetMemberName()+"/")
		if below && !has[m.GetId()] && !m.GetCreatedAt().AsTime().After(r.momentOf(item)) {
			left = append(left, &tarnv1.LeftCopy{Name: m.GetName(), Reason: tarnv1.LeftReason_LEFT_REASON_NO_COPY, Missing: true})
		}
	}
	return left
}

// contents returns an entry for each share, group and backup of which the host has a copy.
func (r *planner) contents() (all []*tarnv1.LeftCopy) {
	groups := map[string]*tarnv1.LeftCopy{}
	for _, members := range []bool{false, true} {
		for _, c := range r.copies {
			if isMemberCopy(c) != members {
				continue
			}
			entry := groups[c.GetLabel().GetGroupId()+" "+poolOfCopy(c)]
			if entry == nil || !members || c.GetDivergent() {
				entry = &tarnv1.LeftCopy{Name: c.GetName(), Dataset: c.GetDataset(), NewestAt: c.GetNewestAt(), Reason: tarnv1.LeftReason_LEFT_REASON_NOT_ASKED}
				all = append(all, entry)
			}
			if c.GetDivergent() {
				entry.Reason = tarnv1.LeftReason_LEFT_REASON_DIVERGENT
			} else if !members {
				groups[c.GetShareId()+" "+poolOfCopy(c)] = entry
			}
			if entry.Datasets, entry.UsedBytes = entry.GetDatasets()+1, entry.GetUsedBytes()+c.GetUsedBytes(); c.GetNewestAt().AsTime().After(entry.GetNewestAt().AsTime()) {
				entry.NewestAt = c.GetNewestAt()
			}
		}
	}
	slices.SortStableFunc(all, func(a, b *tarnv1.LeftCopy) int { return strings.Compare(a.GetName(), b.GetName()) })
	return all
}

// withoutCopy returns the lost shares that have a replica on the host, and do not come back. former has the replicas
// that home had given up.
func (r *planner) withoutCopy(coming arrivals, former map[string]bool) (left []*tarnv1.LeftCopy) {
	listed := map[string]bool{}
	for rep := range r.View.ReplicasOnHost(r.From.GetId()) {
		s, _ := r.View.Share(rep.GetShareId())
		asked := (len(r.Request.GetNames()) == 0 || coming[s.GetGroupId()] != nil) && (r.FromPool == "" || rep.GetPool() == r.FromPool)
		if asked && coming[s.GetId()] == nil && !former[rep.GetId()] && !listed[s.GetId()] && raftfsm.IsOffsite(rep) && !raftfsm.Lends(rep) && !raftfsm.IsBackup(s) && r.checkLost(s, true) == nil {
			left, listed[s.GetId()] = append(left, &tarnv1.LeftCopy{Name: s.GetName(), Reason: tarnv1.LeftReason_LEFT_REASON_NO_COPY}), true
		}
	}
	return left
}

func (coming arrivals) whyLeft(c *tarnv1.StoredCopy) tarnv1.LeftReason {
	switch {
	case c.GetDivergent():
		return tarnv1.LeftReason_LEFT_REASON_DIVERGENT
	case coming[c.GetShareId()] != nil || coming[c.GetName()] != nil:
		return tarnv1.LeftReason_LEFT_REASON_OLDER
	case c.GetRecorded() != nil && !isMemberCopy(c):
		return tarnv1.LeftReason_LEFT_REASON_BACKUP
	case c.GetLabel() == nil:
		return tarnv1.LeftReason_LEFT_REASON_UNLABELLED
	}
	return tarnv1.LeftReason_LEFT_REASON_FORMER
}
