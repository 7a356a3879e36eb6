package recovery

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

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
		} else if c.GetLabel() == nil && !r.From.GetOffsite() && !c.GetDivergent() {
			c.Label = treeLabel(c, r.Copies)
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

// treeLabel returns a label for the copy of a tree's root or member that the cluster does not know, from the marks and the
// names of all copies. It returns nil for other copies, and if the root is a container, whose copy lies elsewhere.
func treeLabel(c *tarnv1.StoredCopy, all []*tarnv1.StoredCopy) *tarnv1.CopyLabel {
	for _, other := range all {
		root, member := other, c
		if c.GetShareId() == c.GetGroupId() {
			root, member = c, other
		}
		name, below := strings.CutPrefix(member.GetDataset(), root.GetDataset()+"/")
		if !below || member.GetGroupId() != root.GetShareId() || root.GetDivergent() {
			continue
		}
		label := &tarnv1.CopyLabel{Name: c.GetName(), GroupId: c.GetGroupId(), MemberName: name}
		if c == root {
			label.MemberName, label.Tree = "", &tarnv1.Tree{}
		}
		if gate.IsLabel(label) {
			return label
		}
	}
	return nil
}

func poolOfCopy(c *tarnv1.StoredCopy) string {
	pool, _, _ := strings.Cut(c.GetDataset(), "/")
	return pool
}

func isMemberCopy(c *tarnv1.StoredCopy) bool { return c.GetLabel().GetMemberName() != "" }

// nameBelow returns the name that the dataset of c had below that of root, which is the copy of a group or of a member.
// It returns "" if it was not below. If the cluster has forgotten a member, it goes by the names of the copies.
func nameBelow(c, root *tarnv1.StoredCopy) string {
	name, prefix := c.GetLabel().GetMemberName(), root.GetLabel().GetMemberName()+"/"
	switch group := c.GetLabel().GetGroupId(); {
	case isMemberCopy(c) && !isMemberCopy(root) && group == root.GetShareId():
		return name
	case isMemberCopy(c) && isMemberCopy(root) && group == root.GetLabel().GetGroupId():
	case c.GetLabel() == nil || root.GetLabel() == nil && c.GetGroupId() == root.GetGroupId():
		name, prefix = cmp.Or(c.GetFormerDataset(), c.GetDataset()), cmp.Or(root.GetFormerDataset(), root.GetDataset())+"/"
	default:
		return ""
	}
	if rest, below := strings.CutPrefix(name, prefix); below {
		return rest
	}
	return ""
}

// leftAt returns when the dataset of a copy left its tree, or nil.
func leftAt(c *tarnv1.StoredCopy) *timestamppb.Timestamp {
	return cmp.Or(c.GetAsideAt(), c.GetLeftAt())
}

// isFormerMember reports whether a copy is of a member that has left its tree.
func isFormerMember(c *tarnv1.StoredCopy) bool {
	return c.GetAsideAt() != nil || isMemberCopy(c) && c.GetLeftAt() != nil && !c.GetDivergent()
}

// wasBelow reports whether the dataset of c was ever below that of root. The states that a share has left behind have
// nothing below them, and the present members are not below a former one of their parent's name.
func wasBelow(c, root *tarnv1.StoredCopy) bool {
	if isFormerMember(root) {
		return nameBelow(c, root) != "" && leftAt(c) != nil
	}
	return nameBelow(c, root) != "" && !root.GetDivergent()
}

// together is the time within which the members of a destroyed branch are put aside.
const together = 10 * time.Minute

// comesWith reports whether the copy c fits below root in a recovery.
func comesWith(c, root *tarnv1.StoredCopy) bool {
	switch {
	case !wasBelow(c, root) || poolOfCopy(c) != poolOfCopy(root):
		return false
	case isFormerMember(root):
		return isFormerMember(c) && leftAt(c).AsTime().Sub(leftAt(root).AsTime()).Abs() < together
	}
	return isMemberCopy(c) && !c.GetDivergent()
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
