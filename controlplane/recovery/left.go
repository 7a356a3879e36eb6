package recovery

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"tarn/internal/asof"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// arrivals has the copies that come back, by their datasets, and by the ids and names of their shares.
type arrivals map[string]*tarnv1.StoredCopy

// leftBehind returns the copies that neither come back nor belong to a share that is alive, and the lost shares that
// have no copy to come back from. With names, those are the ones of the named shares and their members.
func (r *planner) leftBehind(items []*Item) (left []*tarnv1.LeftCopy) {
	coming, missing := arrivals{}, map[string]bool{}
	for _, item := range items {
		for _, c := range item.lacking {
			missing[c.GetDataset()] = true
		}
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
		if coming[c.GetDataset()] == nil && !missing[c.GetDataset()] && r.concerns(c, items, coming, alive[s.GetId()]) {
			left = append(left, r.leave(c, items, coming))
		}
	}
	for _, item := range items {
		left = slices.Concat(left, item.lacking, r.excluded(item))
	}
	return append(left, r.withoutCopy(coming, former)...)
}

// concerns reports whether a copy that does not come back is worth naming. alive says that its share lives at home.
func (r *planner) concerns(c *tarnv1.StoredCopy, items []*Item, coming arrivals, alive bool) bool {
	if own := coming[c.GetShareId()]; r.Request.GetAt() != nil && own != nil && own.GetDivergent() && !c.GetDivergent() {
		return false // it has taken the place of the copy that comes
	}
	if len(r.Request.GetNames()) > 0 {
		own := cmp.Or(coming[c.GetShareId()], coming[c.GetName()])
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
	case r.lacksState(c):
		out.Reason = tarnv1.LeftReason_LEFT_REASON_NO_STATE
	case above >= 0 && r.Request.GetAt() != nil && out.GetReason() == tarnv1.LeftReason_LEFT_REASON_FORMER && len(c.GetStays()) > 1 && leftAt(c) == nil:
		out.Reason = tarnv1.LeftReason_LEFT_REASON_MOVED
	}
	return out
}

// excluded returns the datasets below the root of an item that its tree leaves out on purpose, if home still says so.
func (r *planner) excluded(item *Item) (left []*tarnv1.LeftCopy) {
	group, _ := r.View.Share(groupOf(item.Root()))
	owner, known := r.View.Replica(group.GetFencing().GetOwnerReplicaId())
	if !known || r.LeftOut == nil {
		return nil
	}
	for _, d := range r.LeftOut(owner) {
		if asof.Within(d.GetDataset(), path.Join(raftfsm.TreeRoot(owner), item.Root().GetLabel().GetMemberName())) {
			left = append(left, &tarnv1.LeftCopy{Name: d.GetDataset(), Reason: tarnv1.LeftReason_LEFT_REASON_EXCLUDED})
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
