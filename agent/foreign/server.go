package foreign

import (
	"path"
	"slices"
	"strings"

	"tarn/agent/binds"
	"tarn/agent/export"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Server is the state of a host at one moment.
type Server struct {
	Mounts mounts.Table
	Fstab  []mounts.FstabLine
	// Link is binds.Host.Link.
	Link    func(name string) string
	Exports []export.ForeignEntry
	// Unread are the files with exports that could not be read.
	Unread []string
}

// Read looks at this host.
func Read(config export.KernelConfig) (s Server, err error) {
	s.Exports, s.Unread = export.ForeignEntries(config)
	s.Fstab, s.Link = mounts.ReadBoot(mounts.Etc), binds.OfRoot
	table, err := mounts.Current()
	s.Mounts = table.WithHostOptions()
	return s, err
}

// Dataset is a file system whose ways are wanted.
type Dataset struct {
	Name string
	// Mountpoint is its own, also while it is not mounted.
	Mountpoint string
	// Properties has its sharenfs and sharesmb. It may be nil.
	Properties zfs.Properties
	// LeftOut means that it only lies in the same tree, and gets no copy.
	LeftOut bool
}

// To returns the ways to datasets, which are sorted by name. away are the bind mounts that come back with their datasets.
func (s Server) To(datasets []Dataset, away []*tarnv1.BindMount) *tarnv1.Ways {
	m := newMap(s.Mounts, datasets)
	out := &tarnv1.Ways{UnreadFiles: s.Unread}
	s.addMounts(out, m, away)
	for _, e := range s.Exports {
		found := m.follow(e)
		out.Exports = append(out.Exports, found...)
		direct := slices.ContainsFunc(found, func(e *tarnv1.ForeignExport) bool { return len(e.GetDatasets()) > 0 })
		if isNFS4Root(e.Options) && !direct && out.GetNfs4Root() == nil {
			out.Nfs4Root = m.describe(e)
		}
	}
	out.Exports = append(out.Exports, m.withoutIgnored(m.byProperties(datasets), s.Exports)...)
	return out
}

// spot is the directory of a file system that is, or will be, mounted at a path.
type spot struct {
	dataset string // "" for other file systems than ZFS
	inside  string // "/" for the whole of it
	// readOnly means that the mount refuses the writes that an export allows.
	readOnly bool
}

// pathMap says to which file system each path leads.
type pathMap struct {
	spots    map[string]spot    // by mountpoint
	datasets map[string]Dataset // by name
	homes    map[string]string  // the datasets that get a copy, by their own mountpoints
}

func newMap(table mounts.Table, datasets []Dataset) pathMap {
	m := pathMap{spots: map[string]spot{}, datasets: map[string]Dataset{}, homes: map[string]string{}}
	for _, mount := range table {
		m.spots[mount.Dir] = spot{zfs.DatasetOf(mount), mount.Root, mounts.IsReadOnly(mount.Options)}
	}
	for _, d := range datasets {
		if m.datasets[d.Name] = d; d.Mountpoint == "" || d.LeftOut {
			continue
		}
		m.homes[d.Mountpoint] = d.Name
		if _, taken := m.spots[d.Mountpoint]; !taken {
			m.spots[d.Mountpoint] = spot{dataset: d.Name, inside: "/"}
		}
	}
	return m
}

// wanted reports whether a dataset gets a copy.
func (m pathMap) wanted(dataset string) bool {
	d, known := m.datasets[dataset]
	return known && !d.LeftOut
}

// resolve returns the directory to which a clean, absolute path leads.
func (m pathMap) resolve(dir string) spot {
	for at := dir; ; at = path.Dir(at) {
		if s, mounted := m.spots[at]; mounted || at == path.Dir(at) {
			return spot{s.dataset, path.Join("/", s.inside, strings.TrimPrefix(dir, at)), s.readOnly}
		}
	}
}

// below returns the mountpoints below a directory, without those of snapshots.
func (m pathMap) below(dir string) (all []string) {
	for at, s := range m.spots {
		if at != dir && strings.HasPrefix(at, strings.TrimSuffix(dir, "/")+"/") && !strings.Contains(s.dataset, "@") {
			all = append(all, at)
		}
	}
	slices.Sort(all)
	return all
}
