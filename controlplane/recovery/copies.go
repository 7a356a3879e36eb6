package recovery

import (
	"cmp"
	"slices"
	"strings"

	"tarn/controlplane/assignment"
	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// usableCopies returns the copies that can come back, the best first. One without a label gets that of the cluster's record.
func (r *planner) usableCopies() (usable []*tarnv1.StoredCopy) {
	for _, c := range r.Copies {
		s, known := r.View.Share(c.GetShareId())
		if raftfsm.IsBackup(s) && !r.View.HasSource(s) { // a recovery makes it, and it has the names of its source
			continue
		}
		if !gate.IsLabel(c.GetLabel()) {
			c.Label = nil
		}
		if known && c.GetLabel() == nil {
			c.Label, c.Name = assignment.Label(r.View, s), s.GetName()
		} else if c.GetLabel() == nil && c.GetRecorded() != nil {
			c.Label = backupLabel(c, r.Copies)
			c.Name = cmp.Or(c.GetLabel().GetName(), c.GetName())
		}
		if gate.IsUUID(c.GetShareId()) && gate.IsUUID(c.GetReplicaId()) && HasPool(r.From, poolOfCopy(c)) && (r.FromPool == "" || poolOfCopy(c) == r.FromPool) {
			usable = append(usable, c)
		}
	}
	slices.SortStableFunc(usable, betterFirst(r.Copies))
	return usable
}

// backupLabel returns a label for the copy of a backup that the cluster does not know, from the records of all copies.
func backupLabel(c *tarnv1.StoredCopy, all []*tarnv1.StoredCopy) *tarnv1.CopyLabel {
	label := &tarnv1.CopyLabel{Name: cmp.Or(c.GetRecorded().GetName(), c.GetName())}
	if c.GetGroupId() == c.GetShareId() {
		label.GroupId, label.Tree = c.GetGroupId(), &tarnv1.Tree{}
	} else if i := slices.IndexFunc(all, func(root *tarnv1.StoredCopy) bool { return root.GetShareId() == c.GetGroupId() }); i >= 0 {
		if name, below := strings.CutPrefix(label.GetName(), all[i].GetRecorded().GetName()+"/"); below {
			label.GroupId, label.MemberName = c.GetGroupId(), name
		}
	}
	if !gate.IsLabel(label) {
		return nil
	}
	return label
}

func poolOfCopy(c *tarnv1.StoredCopy) string {
	pool, _, _ := strings.Cut(c.GetDataset(), "/")
	return pool
}

func isMemberCopy(c *tarnv1.StoredCopy) bool { return c.GetLabel().GetMemberName() != "" }

// isBelow reports whether c is the copy of a member below root, which is of a group or of another member.
func isBelow(c, root *tarnv1.StoredCopy) bool {
	if !isMemberCopy(root) {
		return isMemberCopy(c) && c.GetLabel().GetGroupId() == root.GetShareId()
	}
	return c.GetLabel().GetGroupId() == root.GetLabel().GetGroupId() && strings.HasPrefix(c.GetLabel().GetMemberName(), root.GetLabel().GetMemberName()+"/")
}

// wasBelow is isBelow that goes by the datasets' names if the cluster has forgotten the member.
func wasBelow(c, root *tarnv1.StoredCopy) bool {
	named := strings.HasPrefix(cmp.Or(c.GetFormerDataset(), c.GetDataset()), root.GetDataset()+"/")
	return isBelow(c, root) || !isMemberCopy(c) && named && (c.GetLabel() == nil || c.GetGroupId() == root.GetGroupId())
}

// isAhead reports whether a copy has states after the newest moment of its group.
func isAhead(c *tarnv1.StoredCopy) bool {
	return c.GetAtMoment() != nil && c.GetNewestAt().AsTime().After(c.GetAtMoment().GetTakenAt().AsTime())
}

// betterFirst orders copies: no divergent one before another, then those that home still updates, and then the newer.
// The copy of a group is as new as its newest member on that pool.
func betterFirst(all []*tarnv1.StoredCopy) func(a, b *tarnv1.StoredCopy) int {
	whole := func(c *tarnv1.StoredCopy) string { return c.GetLabel().GetGroupId() + " " + poolOfCopy(c) }
	groups := map[string]int64{}
	for _, c := range all {
		groups[whole(c)] = max(groups[whole(c)], c.GetNewestAt().GetSeconds())
	}
	rank := func(c *tarnv1.StoredCopy) []int64 {
		newest := c.GetNewestAt().GetSeconds()
		if c.GetLabel().GetTree() != nil {
			newest = groups[whole(c)]
		}
		flag := map[bool]int64{true: 1}
		return []int64{flag[c.GetDivergent()], flag[isMemberCopy(c) && c.GetLeftAt() != nil], -newest, flag[c.GetLeftAt() != nil]}
	}
	return func(a, b *tarnv1.StoredCopy) int { return slices.Compare(rank(a), rank(b)) }
}
