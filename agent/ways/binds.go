package ways

import (
	"cmp"
	"path"
	"slices"

	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// binds returns the mounts of the wanted datasets beside their own. It leaves out those that a bind mount of the
// dataset above them has brought along.
func (m pathMap) binds(table mounts.Table) (all []*tarnv1.BindMount) {
	isBind := map[string]bool{} // by the id of the mount
	for _, mount := range table {
		name := zfs.DatasetOf(mount)
		isBind[mount.ID] = m.wanted(name) && m.datasets[name].Mountpoint != "" && mount.Dir != m.datasets[name].Mountpoint
	}
	for _, mount := range table {
		if isBind[mount.ID] && !isBind[mount.Parent] {
			all = m.addBind(all, &tarnv1.BindMount{Dataset: mount.Source, Path: mount.Dir, Source: path.Join(m.datasets[mount.Source].Mountpoint, mount.Root)})
		}
	}
	return all
}

// bindsOf returns the bind mounts of the wanted datasets that a boot makes.
func (m pathMap) bindsOf(fstab []mounts.FstabLine) (all []*tarnv1.BindMount) {
	for _, line := range fstab {
		if !line.BindsAtBoot() {
			continue
		}
		if s := m.resolve(line.Source); m.wanted(s.dataset) {
			b := &tarnv1.BindMount{Dataset: s.dataset, Path: line.Dir, Source: path.Join(m.datasets[s.dataset].Mountpoint, s.inside)}
			if m.liesInReplica(line.Source) && !line.Has("nofail", "x-systemd.automount") {
				b.FstabLine = int32(line.Number)
			}
			all = append(all, b)
		}
	}
	return all
}

// liesInReplica reports whether a directory exists only while tarn has mounted one of the datasets.
func (m pathMap) liesInReplica(dir string) bool {
	for ; dir != "/"; dir = path.Dir(dir) {
		if m.homes[path.Dir(dir)] != "" {
			return true
		}
	}
	return false
}

// addBind adds a bind mount to the map and to a list, or completes its entry there.
func (m pathMap) addBind(list []*tarnv1.BindMount, b *tarnv1.BindMount) []*tarnv1.BindMount {
	if !m.wanted(b.GetDataset()) {
		return list
	}
	if i := slices.IndexFunc(list, func(other *tarnv1.BindMount) bool { return other.GetPath() == b.GetPath() }); i >= 0 {
		list[i].FstabLine, list[i].Error = cmp.Or(list[i].GetFstabLine(), b.GetFstabLine()), cmp.Or(list[i].GetError(), b.GetError())
		return list
	}
	if m.spots[b.GetPath()].dataset != b.GetDataset() {
		m.spots[b.GetPath()] = spot{b.GetDataset(), m.resolve(b.GetSource()).inside}
	}
	return append(list, b)
}
