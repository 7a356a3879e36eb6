package past

import (
	"cmp"
	"context"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/internal/asof"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// This file finds the datasets that were at, above or below a path at any time.

func idOf(d zfs.Dataset) string { return asof.ID(d.Local(naming.MarkShare)) }

// lastStay returns the last stay that a member has recorded of itself, or the zero value.
func lastStay(d zfs.Dataset) asof.Stay {
	_, journal := asof.Parse(d.Local(naming.MarkStays))
	return journal.Last(idOf(d))
}

func reasonOf(d zfs.Dataset) tarnv1.DivergentReason {
	return tarnv1.DivergentReason(tarnv1.DivergentReason_value["DIVERGENT_REASON_"+strings.ToUpper(d.Local(naming.MarkReason))])
}

// leftAt returns when the member of a divergent copy left its tree, or zero if the copy has another reason.
func leftAt(d zfs.Dataset) (at time.Time) {
	if reasonOf(d) == tarnv1.DivergentReason_DIVERGENT_REASON_LEFT_GROUP {
		at, _ = time.Parse(time.RFC3339, d.Local(naming.MarkSince))
	}
	return at
}

// statesAmong returns the snapshots of d, one of the copies of a dataset. The outdated copy of a former member comes
// without the snapshot that was taken to put it aside, whose time would let it pass for the newest.
func statesAmong(ctx context.Context, list func(context.Context, string) ([]zfs.Version, error), copies []zfs.Dataset, d zfs.Dataset) (zfs.History, error) {
	versions, err := list(ctx, d.Name)
	all := zfs.History(versions).Snapshots()
	if err != nil || leftAt(d).IsZero() {
		return all, err
	}
	own := naming.Unsealed(all)
	for _, other := range copies {
		if other.Name == d.Name || leftAt(other).IsZero() {
			continue
		}
		theirs, err := list(ctx, other.Name) // the caller reports a failure when it reads that copy
		if err != nil || naming.Unsealed(zfs.History(theirs).Snapshots()).Newest().Creation.After(own.Newest().Creation) {
			return own, nil
		}
	}
	return all, nil
}

// concerns reports whether a file system at dir has the path, or lies below it.
func (t *Tree) concerns(dir string) bool { return within(dir, t.Path) || within(t.Path, dir) }

// pathOf returns the directory of a name below its nearest parent in dirs, or "". It prefers one that concerns the path.
func (t *Tree) pathOf(name string, dirs map[string][]string) (dir string) {
	parent := path.Dir(name)
	for parent != path.Dir(parent) && dirs[parent] == nil {
		parent = path.Dir(parent)
	}
	for _, top := range dirs[parent] {
		if dir = filepath.Join(top, strings.TrimPrefix(name, parent)); t.concerns(dir) {
			break
		}
	}
	return dir
}

// memberDirs returns the directories of all members, by GROUP/NAME.
func memberDirs(byDir map[string]replicas) map[string][]string {
	dirs := map[string][]string{}
	for _, dir := range slices.Sorted(maps.Keys(byDir)) {
		d := byDir[dir][0]
		group, journal := asof.Parse(d.Local(naming.MarkStays))
		name := journal.Last(idOf(d)).Name
		if name == "" || isDivergent(d) {
			continue
		}
		dirs[path.Join(group, name)] = append(dirs[path.Join(group, name)], dir)
		if top, inherits := strings.CutSuffix(dir, name); inherits && !slices.Contains(dirs[group], top+"/") { // the root may be a container
			dirs[group] = append(dirs[group], top+"/")
		}
	}
	return dirs
}

// journalOf returns the stays of the file systems of all trees, with directories for names.
func (t *Tree) journalOf(all []zfs.Dataset, byDir map[string]replicas) (out asof.Journal) {
	dirs, volumes := memberDirs(byDir), map[string]bool{}
	for _, d := range all {
		group, journal := asof.Parse(d.Local(naming.MarkStays))
		for _, stay := range journal {
			if stay.Name = t.pathOf(path.Join(group, stay.Name), dirs); stay.Name != "" && (!isDivergent(d) || stay.ID == idOf(d)) {
				out = append(out, stay)
			}
		}
		volumes[idOf(d)] = d.Volume
	}
	return slices.DeleteFunc(out, func(s asof.Stay) bool { return volumes[s.ID] })
}

// chooseDatasets fills own, below and former, and returns the datasets of each. own is the directory that has the path now.
func (t *Tree) chooseDatasets(all []zfs.Dataset, byDir map[string]replicas, own string) map[*fileSystem]replicas {
	sets, chosen := map[*fileSystem]replicas{}, map[string]bool{}
	for dir, set := range byDir {
		if f := newFileSystem(dir, set[0]); dir == own {
			t.own, sets[f], chosen[f.id] = f, set, true
		} else if within(t.Path, dir) && !isDivergent(set[0]) {
			t.below[dir], sets[f], chosen[f.id] = f, set, true
		}
	}
	t.chooseFormer(all, byDir, sets, chosen)
	for _, d := range all {
		if !isDivergent(d) || !asof.WasServed(reasonOf(d)) {
			continue
		}
		for f, set := range sets {
			if f.id == idOf(d) && d.Name != set[0].Name {
				sets[f] = append(slices.Clip(set), d)
			}
		}
	}
	return sets
}

// chooseFormer adds the members that concerned the path before they were renamed or destroyed. It drops the stays of the
// other datasets of this machine, which would count as lost.
func (t *Tree) chooseFormer(all []zfs.Dataset, byDir map[string]replicas, sets map[*fileSystem]replicas, chosen map[string]bool) {
	dirs, wasNear := map[string][]string{}, t.renamedNear()
	add := func(f *fileSystem, set replicas, near bool) {
		if !chosen[f.id] && near {
			t.former, sets[f] = append(t.former, f), set
		}
		chosen[f.id] = chosen[f.id] || near
	}
	for _, dir := range slices.Sorted(maps.Keys(byDir)) {
		set := byDir[dir]
		for _, d := range set {
			dirs[d.Name] = append(dirs[d.Name], dir)
		}
		f := newFileSystem(dir, set[0])
		if wasNear[f.id] && !t.journal.Last(f.id).Until.IsZero() { // an off-site copy, whose path may be another member's now
			f.dir = t.journal.Last(f.id).Name
		}
		add(f, set, wasNear[f.id])
	}
	departed := slices.DeleteFunc(slices.Clone(all), func(d zfs.Dataset) bool { return d.Volume || leftAt(d).IsZero() })
	slices.SortFunc(departed, func(a, b zfs.Dataset) int { return leftAt(b).Compare(leftAt(a)) })
	for _, d := range departed {
		f := &fileSystem{dir: cmp.Or(t.journal.Last(idOf(d)).Name, t.pathOf(d.Local(naming.MarkFormer), dirs)), id: idOf(d), left: leftAt(d)}
		add(f, replicas{d}, f.dir != "" && (t.concerns(f.dir) || wasNear[f.id]))
	}
	t.journal = slices.DeleteFunc(t.journal, func(s asof.Stay) bool { is, here := chosen[s.ID]; return here && !is })
}

// renamedNear returns the ids of the members that have had a former name, or have left, at a directory that concerns the
// path or lies below a former one of its own file system.
func (t *Tree) renamedNear() map[string]bool {
	near, names, changed := map[string]bool{}, map[string]string{}, map[string]bool{}
	var ownDirs []string
	for _, s := range t.journal {
		changed[s.ID] = changed[s.ID] || !s.Until.IsZero() || cmp.Or(names[s.ID], s.Name) != s.Name
		if names[s.ID] = s.Name; t.own != nil && s.ID == t.own.id && s.Name != t.own.dir {
			ownDirs = append(ownDirs, s.Name)
		}
	}
	for _, s := range t.journal {
		if changed[s.ID] && (t.concerns(s.Name) || slices.ContainsFunc(ownDirs, func(dir string) bool { return within(dir, s.Name) })) {
			near[s.ID] = true
		}
	}
	return near
}

func newFileSystem(dir string, d zfs.Dataset) *fileSystem {
	f := &fileSystem{
		dir: dir, live: d.Mounted && !d.ReadOnly && dirOf(d) == dir, active: d.Local(naming.MarkRole) == "primary" && dirOf(d) == dir && d.CanMount != "off",
		excluded: !isShare(d) && naming.IsOn(d.User[naming.Exclude].Value),
	}
	if !isDivergent(d) { // under its own name it stands alone
		f.id = idOf(d)
	}
	return f
}
