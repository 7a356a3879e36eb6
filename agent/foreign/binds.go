package foreign

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// binds returns the mounts of the wanted datasets beside their own. It leaves out those that a bind mount of the
// dataset above them has brought along, and those of service addresses.
func (m pathMap) binds(table mounts.Table) (all []*tarnv1.BindMount) {
	isBind := map[string]bool{} // by the id of the mount
	for _, mount := range table {
		name := zfs.DatasetOf(mount)
		isBind[mount.ID] = m.wanted(name) && m.datasets[name].Mountpoint != "" && mount.Dir != m.datasets[name].Mountpoint
	}
	for _, mount := range table {
		if isBind[mount.ID] && !isBind[mount.Parent] && !mount.IsOfEndpoint() {
			home := m.datasets[mount.Source].Mountpoint
			own, _ := table.At(home)
			options := strings.Join(table.BindOptions(mount, own), ",")
			all = m.addBind(all, &tarnv1.BindMount{Dataset: mount.Source, Path: mount.Dir, Source: path.Join(home, mount.Root), Options: options})
		}
	}
	return all
}

// bindsOf returns the bind mounts of the wanted datasets that a boot makes.
func (m pathMap) bindsOf(fstab []mounts.FstabLine) (all []*tarnv1.BindMount) {
	for _, line := range fstab {
		if s := m.boundBy(line); m.wanted(s.dataset) {
			source := path.Join(m.datasets[s.dataset].Mountpoint, s.inside)
			all = append(all, &tarnv1.BindMount{Dataset: s.dataset, Path: line.Dir, Source: source, Options: strings.Join(line.Options, ",")})
		}
	}
	return all
}

// boundBy returns the directory of which a line makes a bind mount at boot. It is zero for other lines.
func (m pathMap) boundBy(line mounts.FstabLine) spot {
	if !line.BindsAtBoot() {
		return spot{}
	}
	return m.resolve(line.Source)
}

// earlyMounts returns the lines that fail at a boot, since a directory of theirs lies in one of the datasets. It leaves
// out those that do no harm, and that tarn makes later.
func (m pathMap) earlyMounts(fstab []mounts.FstabLine) (all []*tarnv1.EarlyMount) {
	for _, line := range fstab {
		early := &tarnv1.EarlyMount{Line: int32(line.Number), StopsBoot: line.StopsBoot(), Foreign: !m.wanted(m.boundBy(line).dataset)}
		if early.Dataset, early.Path = m.holderOfDir(line.Dir), line.Dir; early.GetDataset() == "" && line.BindsAtBoot() {
			early.Dataset, early.Path, early.Foreign = m.holderOfDir(line.Source), line.Source, false
		}
		if early.GetDataset() != "" && !line.Has("noauto") && m.homes[line.Dir] == "" && (early.GetStopsBoot() || early.GetForeign()) {
			all = append(all, early)
		}
	}
	return all
}

// holderOfDir returns the dataset that tarn has to mount before a directory exists, or "". The directory may lie in
// one of its bind mounts.
func (m pathMap) holderOfDir(dir string) string {
	for ; path.IsAbs(dir) && dir != "/"; dir = path.Dir(dir) {
		if name := cmp.Or(m.homes[path.Dir(dir)], m.spots[path.Dir(dir)].dataset); m.wanted(name) {
			return name
		}
	}
	return ""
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
