package recovery

import (
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// MayHaveCopyOn reports whether a host may have another copy of an item than the chosen one. An off-site host may have
// one that the cluster does not know.
func (item *Item) MayHaveCopyOn(h *tarnv1.Host) bool {
	switch {
	case item.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN || item.Root().GetDivergent():
		return false
	case h.GetId() == item.plan.From.GetId():
		return len(h.GetPools()) > 1
	}
	return h.GetOffsite() || h.GetId() == item.plan.To.GetId() && len(h.GetPools()) > 1 || len(item.recordedPools(h)) > 0
}

// recordedPools returns the pools of a host on which the cluster lists a copy that the recovery does not give up.
func (item *Item) recordedPools(h *tarnv1.Host) (pools []string) {
	for _, r := range item.plan.View.ReplicasOfShare(item.Root().GetShareId()) {
		active := r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
		givenUp := slices.Contains(item.GetGivenUp(), h.GetName()+"#"+r.GetPool())
		if r.GetHostId() == h.GetId() && raftfsm.HasData(r) && !active && !givenUp {
			pools = append(pools, r.GetPool())
		}
	}
	return pools
}

// NewerOn returns the copies of an item on a host that have later states, or whose states are unknown. listed is nil if
// the host has not answered.
func (item *Item) NewerOn(h *tarnv1.Host, listed *tarnv1.CopiesAnswer) (newer []*tarnv1.NewerCopy) {
	if !item.MayHaveCopyOn(h) {
		return nil
	}
	for _, pool := range h.GetPools() {
		name := pool.GetName()
		if h.GetId() == item.plan.From.GetId() && name == poolOfCopy(item.Root()) {
			continue
		}
		possible := slices.Contains(item.recordedPools(h), name) || h.GetOffsite() && h.GetId() != item.plan.From.GetId()
		unknown := possible && (listed == nil || slices.Contains(listed.GetAbsentPools(), name))
		if latest := item.latestAhead(listed.GetCopies(), name); latest != nil || unknown {
			newer = append(newer, &tarnv1.NewerCopy{
				Host: h.GetName(), Pool: name, Offsite: h.GetOffsite(), NewestAt: latest.GetNewestAt(), ShareId: item.Root().GetShareId(),
			})
		}
	}
	return newer
}

// latestAhead returns the newest of a pool's copies that are ahead of the item's, or nil. A member that the item lacks
// is ahead if it is newer than the whole item.
func (item *Item) latestAhead(copies []*tarnv1.StoredCopy, pool string) (latest *tarnv1.StoredCopy) {
	chosen := map[string]int64{}
	for _, c := range item.copies {
		chosen[c.GetShareId()] = c.GetNewestAt().GetSeconds()
	}
	for _, c := range copies {
		own, comes := chosen[c.GetShareId()]
		if !comes && groupOf(c) == item.Root().GetShareId() && leftAt(c) == nil && !item.plan.Request.GetAlone() {
			own, comes = item.GetMoment().GetSeconds(), true
		}
		if comes && poolOfCopy(c) == pool && !c.GetDivergent() && c.GetNewestAt().GetSeconds() > max(own, latest.GetNewestAt().GetSeconds()) {
			latest = c
		}
	}
	return latest
}
