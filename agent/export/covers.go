package export

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/google/uuid"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// NFS-Ganesha lets the clients of an export into each file system that is mounted inside it, unless that has an export of
// its own. So such a dataset gets a cover: an export without clients.
//
// Clients cannot pass through an export that does not admit them. So one without clients becomes a passage while an
// export inside it has some: an empty directory, with only the way to those.

// arrangement has the exports of one NFS-Ganesha by mountpoint.
type arrangement map[string]Export

// arrange returns the exports with the covers and passages that they need. It keeps the identity of the covers among
// them. datasets are sorted mountpoints; those that are leaving get no cover, and nor do the datasets inside them.
func arrange(exports arrangement, datasets []string, leaving func(dir string) bool) arrangement {
	all := maps.Clone(exports)
	maps.DeleteFunc(all, func(_ string, e Export) bool { return e.Cover })
	for _, dir := range datasets {
		if outer := all.nearest(dir, leaving); outer.isOpen() && outer.Mountpoint != dir {
			all[dir] = coverOf(dir, outer, exports[dir])
		}
	}
	leadsOn := map[string]bool{}
	for dir, e := range all {
		for e.isOpen() && dir != "/" {
			dir = path.Dir(dir)
			leadsOn[dir] = true
		}
	}
	for dir, e := range all {
		e.Passage = leadsOn[dir] && !e.isOpen()
		all[dir] = e
	}
	return all
}

// nearest returns the export at or around dir. It is zero if there is none, or if a dataset on the way is leaving.
func (a arrangement) nearest(dir string, leaving func(string) bool) Export {
	for ; dir != "/" && !leaving(dir); dir = path.Dir(dir) {
		if e, ok := a[dir]; ok {
			return e
		}
	}
	return Export{}
}

func (e Export) isOpen() bool { return len(e.Clients) > 0 }

// coverOf returns the cover of dir, which lies in outer. former is its present cover, or zero.
func coverOf(dir string, outer, former Export) Export {
	if former.Cover {
		return former
	}
	cover := Export{
		Mountpoint: dir, FSID: uuid.NewSHA1(uuid.NameSpaceURL, []byte(dir)).String(),
		Squash: SquashRoot, Clients: []Client{}, Cover: true,
	}
	if outer.Name != "" {
		cover.Name = outer.Name + strings.TrimPrefix(dir, outer.Mountpoint)
	}
	return cover
}

// datasetsIn returns the sorted mountpoints of the datasets in a table, without snapshots and bind mounts.
func datasetsIn(table mounts.Table) (dirs []string) {
	seen := map[string]bool{}
	for _, m := range table {
		name := zfs.DatasetOf(m)
		if name != "" && !strings.Contains(name, "@") && m.Root == "/" && !seen[m.Device] {
			seen[m.Device], dirs = true, append(dirs, m.Dir)
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}
