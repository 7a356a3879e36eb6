package mounts

import (
	"path"
	"slices"
	"strings"
)

// ParentOf returns the mount that m is mounted on. It is zero if that lies outside the process's root.
func (t Table) ParentOf(m Mount) Mount {
	if i := slices.IndexFunc(t, func(other Mount) bool { return other.ID == m.Parent && other.ID != m.ID }); i >= 0 {
		return t[i]
	}
	return Mount{}
}

// Outlasts returns a mount of a device in t that certainly stays when another namespace, whose table is origin, unmounts
// that device. An unmount propagates only to mounts on the same directory, and only if their parent is shared or a slave
// (mount_namespaces(7)).
func (t Table) Outlasts(origin Table, device string) (Mount, bool) {
	unmounted := map[directory]bool{}
	for _, m := range origin {
		if m.Device == device {
			unmounted[coveredBy(m, origin.ParentOf(m))] = true
		}
	}
	for _, m := range t {
		if m.Device != device {
			continue
		}
		parent := t.ParentOf(m)
		if parent.ID == "" { // in a chroot, nothing is known about the parent
			continue
		}
		if !parent.Receives || !unmounted[coveredBy(m, parent)] {
			return m, true
		}
	}
	return Mount{}, false
}

// CoverSame reports whether two mounts are on the same directory, as a mount and its propagated copy are.
func (t Table) CoverSame(a, b Mount) bool {
	return coveredBy(a, t.ParentOf(a)) == coveredBy(b, t.ParentOf(b))
}

// directory names a directory in the same way in all namespaces.
type directory struct{ device, path string }

func coveredBy(m, parent Mount) directory {
	return directory{parent.Device, path.Join(parent.Root, strings.TrimPrefix(m.Dir, parent.Dir))}
}
