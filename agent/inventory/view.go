package inventory

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

// View is a listing of datasets. In a nil View no dataset is found.
type View struct {
	// Begun is when the listing started. Later changes may be missing from it.
	Begun time.Time
	// All are sorted by name.
	All []zfs.Dataset

	base   string
	clones map[string]map[string][]string // by dataset and name of the origin
}

func newView(base string, begun time.Time, list []zfs.Dataset) *View {
	slices.SortFunc(list, func(a, b zfs.Dataset) int { return strings.Compare(a.Name, b.Name) })
	v := &View{Begun: begun, All: list, base: base, clones: map[string]map[string][]string{}}
	for _, d := range list {
		if dataset, snapshot, isClone := strings.Cut(d.Origin, "@"); isClone {
			if v.clones[dataset] == nil {
				v.clones[dataset] = map[string][]string{}
			}
			v.clones[dataset][snapshot] = append(v.clones[dataset][snapshot], d.Name)
		}
	}
	return v
}

// between returns the datasets whose names are at least from, and less than to.
func (v *View) between(from, to string) []zfs.Dataset {
	if v == nil {
		return nil
	}
	byName := func(d zfs.Dataset, name string) int { return strings.Compare(d.Name, name) }
	first, _ := slices.BinarySearchFunc(v.All, from, byName)
	end, _ := slices.BinarySearchFunc(v.All, to, byName)
	return v.All[first:end:end]
}

// Named returns the dataset with a name, or nil.
func (v *View) Named(name string) *zfs.Dataset {
	if found := v.between(name, name+"\x00"); len(found) > 0 {
		return &found[0]
	}
	return nil
}

// Replica returns the dataset of a replica if it has the expected name, or nil. Outside of the base, only the marks
// tell it from another dataset that has taken the name.
func (v *View) Replica(id, name string) *zfs.Dataset {
	if d := v.Named(name); d != nil && (strings.HasPrefix(name, v.base+"/") || HeldBy(*d, v.base) == id) {
		return d
	}
	return nil
}

// IsForeign reports whether a dataset without a replica's marks has a name outside of the base.
func (v *View) IsForeign(name string) bool {
	d := v.Named(name)
	return d != nil && !strings.HasPrefix(name, v.base+"/") && HeldBy(*d, v.base) == ""
}

// Below returns the datasets below one.
func (v *View) Below(name string) []zfs.Dataset { return v.between(name+"/", name+"0") } // 0 follows the slash

// Tree returns a dataset and all below it.
func (v *View) Tree(root string) []zfs.Dataset {
	return append(v.between(root, root+"\x00"), v.Below(root)...)
}

// Child returns the name of the first dataset below one, or "". An excluded volume does not count.
func (v *View) Child(name string) string {
	for _, d := range v.Below(name) {
		if !d.Volume || !Excluded(d) {
			return d.Name
		}
	}
	return ""
}

// Clones returns the clones of a dataset's snapshots, by the snapshot's name.
func (v *View) Clones(dataset string) map[string][]string { return v.clones[dataset] }

// Locate returns the name of the dataset of a replica in place that was last known as name, or "" if the
// pool has none. If the pool cannot be listed, it returns name.
func Locate(ctx context.Context, e Engine, replica, name string) string {
	pool, _, _ := strings.Cut(name, "/")
	for _, root := range []string{name, pool} {
		list, err := e.Datasets(ctx, root)
		for _, d := range list {
			if PlacedBy(d, path.Join(pool, d.Local(naming.MarkPlace))) == replica {
				return d.Name
			}
		}
		if err != nil && (root == pool || !errors.Is(err, zfs.ErrNotExist)) {
			return name
		}
	}
	return ""
}
