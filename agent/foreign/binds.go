package foreign

import (
	"cmp"
	"slices"

	"tarn/agent/binds"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
)

// addMounts adds the bind mounts of the wanted datasets, and the mounts of a boot that need them. away are the bind
// mounts that come back with their datasets.
func (s Server) addMounts(out *tarnv1.Ways, m pathMap, away []*tarnv1.BindMount) {
	var wanted []binds.Dataset
	for dir, name := range m.homes {
		wanted = append(wanted, binds.Dataset{Name: name, Home: dir})
	}
	host := binds.Host{Mounts: s.Mounts, Fstab: s.Fstab, Link: s.Link}
	isBind := map[string]bool{}
	for _, b := range host.Find(wanted) {
		isBind[b.Dir] = true
		if there, _ := s.Mounts.At(b.Dir); !isBroughtAlong(there, s.Mounts.ParentOf(there), isBind) {
			out.Binds = m.addBind(out.GetBinds(), bindMountOf(b))
		}
	}
	for _, b := range away {
		out.Binds = m.addBind(out.GetBinds(), b)
	}
	for _, e := range host.Early(wanted) {
		out.EarlyMounts = append(out.EarlyMounts, &tarnv1.EarlyMount{
			Dataset: e.Dataset, Line: int32(e.Line.Number), Unit: e.Line.Unit, Path: e.Path, Mountpoint: e.Line.Dir,
			StopsBoot: e.StopsBoot, Foreign: e.Foreign,
		})
	}
}

// isBroughtAlong reports whether a mount lies in another bind mount, which stands for both.
func isBroughtAlong(mount, parent mounts.Mount, isBind map[string]bool) bool {
	return isBind[parent.Dir] && parent.Dir != mount.Dir
}

func bindMountOf(b binds.Bind) *tarnv1.BindMount {
	return &tarnv1.BindMount{Dataset: b.Dataset, Path: b.Dir, Source: b.Source(), Options: b.Options, Error: b.Error}
}

// addBind adds a bind mount to the map and to a list, or completes its entry there.
func (m pathMap) addBind(list []*tarnv1.BindMount, b *tarnv1.BindMount) []*tarnv1.BindMount {
	if !m.wanted(b.GetDataset()) {
		return list
	}
	if i := slices.IndexFunc(list, func(other *tarnv1.BindMount) bool { return other.GetPath() == b.GetPath() }); i >= 0 {
		list[i].Error = cmp.Or(list[i].GetError(), b.GetError())
		return list
	}
	if m.spots[b.GetPath()].dataset != b.GetDataset() {
		m.spots[b.GetPath()] = spot{b.GetDataset(), m.resolve(b.GetSource()).inside, mounts.IsReadOnly(b.GetOptions())}
	}
	return append(list, b)
}
