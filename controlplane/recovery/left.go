package api

import (
	"cmp"
	"slices"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// arrivals has the copies that come back, by their datasets, and by the ids and names of their shares.
type arrivals map[string]*tarnv1.StoredCopy

// leftBehind returns the copies that neither come back nor belong to a share that is alive, and the lost shares that
// have no copy to come back from. With names, those are the ones of the named shares and their members.
func (r *recovery) leftBehind(items []*recovered) (left []*tarnv1.LeftCopy) {
	coming := arrivals{}
	for _, item := range items {
		for _, c := range item.copies {
			coming[c.GetDataset()], coming[c.GetShareId()], coming[c.GetName()] = c, c, c
		}
	}
	delete(coming, "") // a share may have no name
	alive, former := map[string]bool{}, map[string]bool{}
	for _, c := range r.copies {
		_, current := r.v.Replica(c.GetReplicaId())
		s, _ := r.v.Share(cmp.Or(c.GetLabel().GetGroupId(), c.GetShareId()))
		if _, judged := alive[s.GetId()]; !judged {
			alive[s.GetId()] = s != nil && coming[s.GetId()] == nil && r.checkAllLost(s, c) != nil
		}
		former[c.GetReplicaId()] = former[c.GetReplicaId()] || c.GetLeftAt() != nil
		if coming[c.GetDataset()] == nil && r.lacksState(c) && coming.relatedTo(c, items) {
			left = append(left, &tarnv1.LeftCopy{Name: c.GetName(), Dataset: c.GetDataset(), NewestAt: c.GetNewestAt(), Reason: tarnv1.LeftReason_LEFT_REASON_NO_STATE})
		} else if isBackupMember := c.GetRecorded() != nil && isMemberCopy(c); isBackupMember && len(r.req.GetNames()) == 0 {
			continue // the copy of its group stands for it
		} else if coming[c.GetDataset()] == nil && !(current && !c.GetDivergent() && alive[s.GetId()]) && (len(r.req.GetNames()) == 0 || coming.relatedTo(c, items)) {
			left = append(left, &tarnv1.LeftCopy{Name: c.GetName(), Dataset: c.GetDataset(), NewestAt: c.GetNewestAt(), Reason: coming.whyLeft(c)})
		}
	}
	return append(left, r.withoutCopy(coming, former)...)
}

// withoutCopy returns the lost shares that have a replica on the host, and do not come back. former has the replicas
// that home had given up.
func (r *recovery) withoutCopy(coming arrivals, former map[string]bool) (left []*tarnv1.LeftCopy) {
	listed := map[string]bool{}
	for rep := range r.v.ReplicasOnHost(r.from.GetId()) {
		s, _ := r.v.Share(rep.GetShareId())
		asked := (len(r.req.GetNames()) == 0 || coming[s.GetGroupId()] != nil) && (r.fromPool == "" || rep.GetPool() == r.fromPool)
		if asked && coming[s.GetId()] == nil && !former[rep.GetId()] && !listed[s.GetId()] && raftfsm.IsOffsite(rep) && !raftfsm.Lends(rep) && !raftfsm.IsBackup(s) && r.checkLost(r.v, s, true) == nil {
			left, listed[s.GetId()] = append(left, &tarnv1.LeftCopy{Name: s.GetName(), Reason: tarnv1.LeftReason_LEFT_REASON_NO_COPY}), true
		}
	}
	return left
}

// relatedTo reports whether a copy is of a share or group that comes back. One without a label is if its dataset is below.
func (coming arrivals) relatedTo(c *tarnv1.StoredCopy, items []*recovered) bool {
	own := cmp.Or(coming[c.GetShareId()], coming[c.GetLabel().GetGroupId()])
	return own != nil && !own.GetDivergent() || c.GetLabel() == nil && slices.ContainsFunc(items, func(item *recovered) bool {
		return strings.HasPrefix(c.GetDataset(), item.copies[0].GetDataset()+"/")
	})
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
