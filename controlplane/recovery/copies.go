package recovery

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/assignment"
	"tarn/controlplane/gate"
	"tarn/internal/asof"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// usableCopies returns the copies that can come back, the best first. One without a label gets that of the cluster's record.
func (r *planner) usableCopies() (usable []*tarnv1.StoredCopy) {
	var unknown []*tarnv1.StoredCopy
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
		} else if c.GetLabel() == nil && (c.GetRecorded() != nil || !r.From.GetOffsite()) {
			c.Name = cmp.Or(c.GetRecorded().GetName(), c.GetName())
			unknown = append(unknown, c)
		}
		if gate.IsUUID(c.GetShareId()) && gate.IsUUID(c.GetReplicaId()) && HasPool(r.From, poolOfCopy(c)) && (r.FromPool == "" || poolOfCopy(c) == r.FromPool) {
			usable = append(usable, c)
		}
	}
	labelUnknown(unknown, r.Copies)
	slices.SortStableFunc(usable, betterFirst(r.Copies))
	return usable
}

// labelUnknown labels the copies of backups and of trees that the cluster does not know, from the marks of all copies.
func labelUnknown(unknown, all []*tarnv1.StoredCopy) {
	roots := map[string]*tarnv1.StoredCopy{}
	for _, c := range all {
		if !c.GetDivergent() {
			roots[c.GetShareId()+" "+poolOfCopy(c)] = c
		}
	}
	for _, c := range unknown {
		label, root := &tarnv1.CopyLabel{GroupId: c.GetGroupId()}, roots[c.GetGroupId()+" "+poolOfCopy(c)]
		if c.GetGroupId() == c.GetShareId() {
			label.Tree = &tarnv1.Tree{}
		} else if label.MemberName = memberNameOf(c, root); label.MemberName == "" {
			label.GroupId = ""
		}
		if !gate.IsLabel(label) || label.GetGroupId() == "" && c.GetRecorded() == nil || c.GetLabel() != nil {
			continue
		}
		if c.Label = label; root != nil && root.GetLabel() == nil && path.Base(root.GetDataset()) == root.GetReplicaId() { // a container's copy lies elsewhere
			root.Name = cmp.Or(strings.TrimSuffix(strings.TrimSuffix(c.GetName(), label.GetMemberName()), "/"), poolOfCopy(c))
			root.Label = &tarnv1.CopyLabel{GroupId: c.GetGroupId(), Tree: &tarnv1.Tree{Container: true}}
		}
		if root != nil && isMemberCopy(c) {
			c.Name = root.GetName() + "/" + label.GetMemberName()
		}
	}
}

// memberNameOf returns the last name that the dataset of a copy had in its tree, or "". root may be nil.
func memberNameOf(c, root *tarnv1.StoredCopy) string {
	if name := asof.JournalOf(c.GetStays()).Last(asof.ID(c.GetShareId())).Name; name != "" {
		return name[1:]
	}
	nameOf := func(c *tarnv1.StoredCopy) string {
		return cmp.Or(c.GetRecorded().GetName(), c.GetFormerDataset(), c.GetDataset())
	}
	if name, below := strings.CutPrefix(nameOf(c), nameOf(root)+"/"); below {
		return name
	}
	return ""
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

// isAhead reports whether a copy has states after the newest moment of its group.
func isAhead(c *tarnv1.StoredCopy) bool {
	return c.GetAtMoment() != nil && c.GetNewestAt().AsTime().After(c.GetAtMoment().GetTakenAt().AsTime())
}

// betterFirst orders copies: no divergent one before another, then no former member, then the newer, and then those that
// home still updates. The copy of a group is as new as its newest member on that pool. A pool can have two copies of a
// share, if a deleted one has stayed; a restored home may know only that.
func betterFirst(all []*tarnv1.StoredCopy) func(a, b *tarnv1.StoredCopy) int {
	whole := func(c *tarnv1.StoredCopy) string { return c.GetLabel().GetGroupId() + " " + poolOfCopy(c) }
	share := func(c *tarnv1.StoredCopy) string { return c.GetShareId() + " " + poolOfCopy(c) }
	groups, updated := map[string]int64{}, map[string]bool{}
	for _, c := range all {
		groups[whole(c)] = max(groups[whole(c)], c.GetNewestAt().GetSeconds())
		updated[share(c)] = updated[share(c)] || !c.GetDivergent() && c.GetLeftAt() == nil
	}
	rank := func(c *tarnv1.StoredCopy) []int64 {
		own, left := c.GetNewestAt().GetSeconds(), c.GetLeftAt() != nil
		newest := own
		if c.GetLabel().GetTree() != nil {
			newest = groups[whole(c)]
		}
		flag := map[bool]int64{true: 1}
		return []int64{flag[c.GetDivergent()], flag[isMemberCopy(c) && left && !updated[share(c)]], -newest, -own, flag[left]}
	}
	return func(a, b *tarnv1.StoredCopy) int { return slices.Compare(rank(a), rank(b)) }
}
