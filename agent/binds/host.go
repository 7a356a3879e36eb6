package binds

import (
	"cmp"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// Host is the state of a host at one moment.
type Host struct {
	Mounts mounts.Table
	// Fstab has the mounts of a boot.
	Fstab []mounts.FstabLine
	// Link returns the target of a symbolic link that may be followed, or "". Optional.
	Link func(name string) string
}

// OfRoot is the Host.Link of this machine. It knows only root's links, since root mounts where they lead.
func OfRoot(name string) string {
	info, err := os.Lstat(name)
	if err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 {
		return ""
	}
	target, _ := os.Readlink(name) // it may be no link
	return target
}

// Dataset is a file system whose bind mounts matter.
type Dataset struct {
	// Home is its own mountpoint, also while it is not mounted.
	Name, Home string
	// Replica is the replica that it is. A guest is none, but lies below that one, and is mounted inside it.
	Replica string
	Guest   bool
}

// key stays the same when a replica is renamed.
func (d Dataset) key() string {
	if d.Guest {
		return d.Name
	}
	return cmp.Or(d.Replica, d.Name)
}

// Find returns the bind mounts of datasets: first those that are mounted, then the others that a boot makes.
func (h Host) Find(datasets []Dataset) []Bind {
	v := h.view(datasets)
	all := v.mounted()
	for _, b := range v.listed {
		if !slices.ContainsFunc(all, func(other Bind) bool { return other.Dir == b.Dir }) {
			all = append(all, b)
		}
	}
	return all
}

// mountsOf are the mounts of one dataset. own is the one at its home, and zero if there is none.
type mountsOf struct {
	Dataset
	own    mounts.Mount
	others []mounts.Mount
}

func (m mountsOf) isMounted() bool { return m.own.ID != "" }
func (m mountsOf) writable() bool  { return m.isMounted() && !mounts.IsReadOnly(m.own.Options) }

func (m mountsOf) has(dir string) bool {
	return slices.ContainsFunc(m.others, func(mount mounts.Mount) bool { return mount.Dir == dir })
}

func (m mountsOf) bindAt(dir, inside string, options []string) Bind {
	return Bind{Replica: m.Replica, Dataset: m.Name, Guest: m.Guest, Dir: dir, Home: m.Home, Inside: inside, Options: strings.Join(options, ",")}
}

// spot is the directory of a file system that is, or will be, mounted at a path.
type spot struct {
	key    string // of the dataset; "" for another file system
	inside string
	// opaque means that no link in it is followed: clients may have planted one, or a look may hang.
	opaque bool
}

// view is a Host with the mounts of some datasets.
type view struct {
	Host
	datasets map[string]mountsOf // by key
	spots    map[string]spot     // by mountpoint
	listed   []Bind              // those of Fstab
}

func (h Host) view(datasets []Dataset) view {
	v, keys := view{Host: h, datasets: map[string]mountsOf{}, spots: map[string]spot{}}, map[string]string{}
	for _, d := range datasets {
		v.datasets[d.key()], keys[d.Name] = mountsOf{Dataset: d}, d.key()
	}
	for _, mount := range h.Mounts {
		name := zfs.DatasetOf(mount)
		m, known := v.datasets[keys[name]]
		v.spots[mount.Dir] = spot{key: keys[name], inside: mount.Root, opaque: known || name == "" && mount.MayHang()}
		switch {
		case !known:
			continue
		case mount.Dir == m.Home:
			m.own = mount
		default:
			m.others = append(m.others, mount)
		}
		v.datasets[m.key()] = m
	}
	for _, d := range datasets {
		if d.Home != "" {
			v.spots[d.Home] = spot{key: d.key(), inside: "/", opaque: true}
		}
	}
	for _, line := range h.Fstab {
		if b, ok := v.bindOf(line); ok {
			v.listed, v.spots[b.Dir] = append(v.listed, b), spot{key: b.of().key(), inside: b.Inside, opaque: true}
		}
	}
	return v
}

// of returns the mounts of a bind mount's dataset.
func (v view) of(b Bind) mountsOf { return v.datasets[b.of().key()] }

// isThere reports whether a bind mount is mounted.
func (v view) isThere(b Bind) bool { return v.of(b).has(b.Dir) }

// isVisible reports whether the directory of a bind mount shows its mounted dataset, and not a later mount.
func (v view) isVisible(b Bind) bool {
	there, _ := v.Mounts.At(b.Dir)
	return v.of(b).isMounted() && there.Device == v.of(b).own.Device
}

// bindOf returns the bind mount of a dataset that a line makes without being asked.
func (v view) bindOf(line mounts.FstabLine) (_ Bind, ok bool) {
	if !line.IsBind() || !line.IsAuto() {
		return Bind{}, false
	}
	source, dir := v.locate(v.resolve(line.Source)), v.resolve(line.Dir)
	m := v.datasets[source.key]
	return m.bindAt(dir, source.inside, line.Options), m.Home != "" && path.IsAbs(dir) && dir != m.Home
}

// locate returns the directory to which a path without links leads.
func (v view) locate(name string) spot {
	for at := name; path.IsAbs(at); at = path.Dir(at) {
		if s, mounted := v.spots[at]; mounted || at == "/" {
			s.inside = path.Join("/", s.inside, strings.TrimPrefix(name, at))
			return s
		}
	}
	return spot{}
}

// maxLinks is Linux's limit for one path.
const maxLinks = 40

// resolve follows the links in a path up to its first opaque mount.
func (v view) resolve(name string) string {
	if v.Link == nil || !path.IsAbs(name) {
		return name
	}
	at, rest := "/", name
	for links := 0; rest != "" && links < maxLinks && !v.spots[at].opaque; {
		var part string
		part, rest, _ = strings.Cut(strings.TrimLeft(rest, "/"), "/")
		at = path.Join(at, part)
		if _, mounted := v.spots[at]; mounted {
			continue
		}
		if target := v.Link(at); path.IsAbs(target) {
			at, rest, links = "/", target+"/"+rest, links+1
		} else if target != "" {
			at, rest, links = path.Dir(at), target+"/"+rest, links+1
		}
	}
	return path.Join(at, rest)
}

// mounted returns the bind mounts beside mounted datasets, sorted by directory.
func (v view) mounted() (all []Bind) {
	for _, m := range v.datasets {
		for _, mount := range v.madeByHand(m) {
			all = append(all, v.describe(m, mount))
		}
	}
	return slices.SortedStableFunc(slices.Values(all), byDir)
}

// byDir sorts outer directories before inner ones.
func byDir(a, b Bind) int { return strings.Compare(a.Dir, b.Dir) }

// madeByHand leaves out the copies that propagation has made of any mount of a dataset, and the mount of its service
// address. Those come and go by themselves.
func (v view) madeByHand(m mountsOf) (all []mounts.Mount) {
	for _, mount := range m.others {
		if !m.isMounted() || mount.IsOfEndpoint() || strings.HasSuffix(mount.Root, "//deleted") {
			continue
		}
		isCopyOf := func(first mounts.Mount) bool { return v.isCopy(mount, first) }
		if !isCopyOf(m.own) && !slices.ContainsFunc(all, isCopyOf) {
			all = append(all, mount)
		}
	}
	return all
}

// isCopy reports whether propagation has made a mount from the first.
func (v view) isCopy(mount, first mounts.Mount) bool {
	return v.Mounts.CoverSame(first, mount) && v.Mounts.ParentOf(mount).Receives
}

// describe returns what is needed to make a bind mount again.
func (v view) describe(m mountsOf, mount mounts.Mount) Bind {
	options := v.Mounts.BindOptions(mount, m.own)
	if len(v.Mounts.Inside(mount)) == 0 && v.hasHomeBelow(path.Join(m.Home, mount.Root)) {
		options[0] = "bind" // the members are unmounted, so it is unknown whether it showed them
	}
	b := m.bindAt(mount.Dir, mount.Root, options)
	if under := v.Mounts.ParentOf(mount); under.Dir == mount.Dir && !b.isStandIn(under) && under.Device != mount.Device {
		b.Over = under.Source
	}
	b.Seen, b.OnHome = true, v.Mounts.CoverSame(m.own, mount)
	return b
}

func (v view) hasHomeBelow(dir string) bool {
	for _, m := range v.datasets {
		if m.Home != dir && within(m.Home, dir) {
			return true
		}
	}
	return false
}
