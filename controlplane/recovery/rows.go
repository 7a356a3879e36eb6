package recovery

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/controlplane/gate"
	"tarn/internal/asof"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// nameInTree returns the name in its tree that a name of the request stands for, if that is the present name of the
// member of c, or with a time a former one. Otherwise it returns "".
func (r *planner) nameInTree(c *tarnv1.StoredCopy, name string) string {
	own := "/" + c.GetLabel().GetMemberName()
	for _, full := range []string{c.GetName(), c.GetRecorded().GetName()} {
		top, fits := strings.CutSuffix(full, own)
		had := func(s asof.Stay) bool { return top+s.Name == name }
		if fits && (full == name || r.Request.GetAt() != nil && slices.ContainsFunc(asof.JournalOf(c.GetStays()), had)) {
			return strings.TrimPrefix(name, top)
		}
	}
	return ""
}

// timeDecides reports whether some copies are of members of one tree, of which only one had the name at the requested time.
func (r *planner) timeDecides(all []*tarnv1.StoredCopy) bool {
	return (r.Request.GetAt() != nil || !isFormerMember(all[0])) &&
		!slices.ContainsFunc(all, func(c *tarnv1.StoredCopy) bool { return r.asked[c] == "" || groupOf(c) != groupOf(all[0]) })
}

func groupOf(c *tarnv1.StoredCopy) string { return cmp.Or(c.GetLabel().GetGroupId(), c.GetGroupId()) }

// tree has the copies that a recovery may choose from, and their descriptions.
type tree struct {
	stored  []*tarnv1.StoredCopy
	copies  []asof.Copy
	journal asof.Journal
	// name is that of its top for people.
	name string
}

// account gives an item the copies of all datasets that were at or below its root, and notes those that are missing. It
// reports whether the topmost one has its state.
func (r *planner) account(item *Item, named []*tarnv1.StoredCopy) bool {
	root, t := item.Root(), r.treeOf(item, named)
	q := asof.Query{Name: t.copies[0].Name, ID: t.copies[0].ID, At: r.askedTime(), Consistent: r.Request.GetConsistent()}
	if name := r.asked[root]; name != "" && r.Request.GetAt() != nil {
		then := asof.Query{Name: name, At: q.At, Consistent: q.Consistent}
		if rows := asof.Rows(t.copies, t.journal, then); len(rows) > 0 && rows[0].Name == name && (rows[0].Outcome == asof.Found || rows[0].Outcome.Missing() && rows[0].ID != q.ID) {
			q = then
		}
	}
	item.copies, item.names = nil, map[*tarnv1.StoredCopy]memberName{}
	for _, row := range asof.Rows(t.copies, t.journal, q) {
		name := memberName{t.name + strings.TrimSuffix(row.Name, "/"), strings.TrimPrefix(strings.TrimPrefix(row.Name, q.Name), "/")}
		switch {
		case row.Name != q.Name && (r.Request.GetAlone() || len(item.copies) == 0):
		case row.Outcome == asof.Found:
			item.copies, item.names[t.stored[row.Copy]] = append(item.copies, t.stored[row.Copy]), name
		case row.Outcome == asof.NoState:
			c := t.stored[row.Copy]
			item.lacking = append(item.lacking, &tarnv1.LeftCopy{Name: name.full, Dataset: c.GetDataset(), NewestAt: c.GetNewestAt(), Reason: tarnv1.LeftReason_LEFT_REASON_NO_STATE, Missing: true})
		case row.Outcome == asof.NoCopy:
			item.lacking = append(item.lacking, &tarnv1.LeftCopy{Name: name.full, Reason: tarnv1.LeftReason_LEFT_REASON_NO_COPY, Missing: true})
		}
	}
	return len(item.copies) > 0
}

func (r *planner) askedTime() time.Time {
	if r.Request.GetAt() == nil {
		return asof.Latest
	}
	return r.Request.GetAt().AsTime()
}

// treeOf returns the copy of an item's root, and after it those of its tree on the same pool.
func (r *planner) treeOf(item *Item, named []*tarnv1.StoredCopy) *tree {
	root := item.Root()
	own := path.Join("/", root.GetLabel().GetMemberName())
	t := &tree{name: strings.TrimSuffix(root.GetName(), own)}
	if r.add(t, root, own); root.GetDivergent() && !isFormerMember(root) || !item.fresh && isMemberCopy(root) {
		t.journal = nil
		return t // such a copy stands alone
	}
	for _, c := range r.copies {
		switch {
		case c == root || poolOfCopy(c) != poolOfCopy(root) || !r.mayCome(item, c, named):
		case c.GetShareId() == root.GetShareId():
			r.add(t, c, own)
		case root.GetLabel().GetGroupId() != "" && c.GetLabel().GetGroupId() == root.GetLabel().GetGroupId():
			r.add(t, c, "/"+c.GetLabel().GetMemberName())
		case nameBelow(c, root) != "" && groupOf(c) == groupOf(root):
			r.add(t, c, path.Join(own, nameBelow(c, root)))
		case isFormerMember(c) && asof.Within(c.GetFormerDataset(), root.GetDataset()): // the tree was another group then
			r.add(t, c, path.Join(own, strings.TrimPrefix(c.GetFormerDataset(), root.GetDataset())))
		}
	}
	if group, known := r.View.Share(groupOf(root)); known {
		for _, s := range append(r.View.MembersOf(group), group) {
			t.journal = append(t.journal, asof.JournalOf(raftfsm.Stays(s))...)
		}
	}
	if !item.fresh || root.GetLabel() == nil {
		t.journal = nil
	}
	r.keepHeld(t, named)
	return t
}

// mayCome reports whether a copy of its tree is a candidate for an item.
func (r *planner) mayCome(item *Item, c *tarnv1.StoredCopy, named []*tarnv1.StoredCopy) bool {
	switch s, _ := r.View.Share(c.GetShareId()); {
	case c.GetDivergent():
		return item.fresh && (isFormerMember(c) || r.Request.GetAt() != nil && asof.WasServed(c.GetDivergentReason()) && r.askedTime().Before(c.GetDivergentAt().AsTime()))
	case item.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN: // its members are settled
		return s.GetGroupId() == item.Root().GetShareId()
	}
	return item.fresh || r.isHeld(c, item.Root(), named)
}

// isHeld reports whether a copy comes back with root even if home has given it up, which may have been an intruder's work.
func (r *planner) isHeld(c, root *tarnv1.StoredCopy, named []*tarnv1.StoredCopy) bool {
	return !r.isFormer(c) || root.GetFormer() || slices.Contains(named, c)
}

// keepHeld lets the copies that an off-site host holds count as members still. With a time it does that only for those
// that were given up with the whole tree.
func (r *planner) keepHeld(t *tree, named []*tarnv1.StoredCopy) {
	root, held := t.stored[0], map[string]bool{}
	for i, c := range t.stored {
		switch {
		case c.GetLeftAt() == nil || c.GetDivergent() || isFormerMember(root):
		case r.Request.GetAt() == nil && r.isHeld(c, root, named):
			t.copies[i].Left, held[t.copies[i].ID] = time.Time{}, true
		case root.GetLeftAt() != nil && root.GetLeftAt().AsTime().Sub(t.copies[i].Left) < asof.Together:
			t.copies[i].Left = time.Time{}
		}
	}
	t.journal = slices.DeleteFunc(t.journal, func(s asof.Stay) bool { return held[s.ID] })
}

// add adds a copy with its one state that matters, which its host has picked.
func (r *planner) add(t *tree, c *tarnv1.StoredCopy, name string) {
	d := asof.Copy{ID: asof.ID(c.GetShareId()), Name: name}
	switch {
	case c.GetAtTime() != nil:
		d.States = []asof.State{{GUID: c.GetAtTime().GetGuid(), Time: c.GetAtTime().GetTakenAt().AsTime(), Marked: r.Request.GetConsistent()}}
	case !r.lacksState(c):
		d.States = []asof.State{{Named: true}} // its newest
	}
	if c.GetOldestAt() != nil {
		d.Oldest = c.GetOldestAt().AsTime()
	}
	if leftAt(c) != nil {
		d.Left = leftAt(c).AsTime()
	}
	t.stored, t.copies = append(t.stored, c), append(t.copies, d)
	for _, stay := range asof.JournalOf(c.GetStays()) {
		if (stay.ID == d.ID || !c.GetDivergent()) && gate.IsLabel(&tarnv1.CopyLabel{MemberName: stay.Name[1:]}) {
			t.journal = append(t.journal, stay)
		}
	}
}
