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

// IsReadOnly reports whether the options of a mount or of a line in fstab, separated by commas, forbid writes.
func IsReadOnly(options string) bool {
	return slices.ContainsFunc(strings.Split(options, ","), func(o string) bool { return o == "ro" || o == AllReadOnly })
}

// AllReadOnly is the option of mount(8) that makes the mounts inside a bind mount read-only, too.
const AllReadOnly = "ro=recursive"

// Inside returns the mounts directly on m.
func (t Table) Inside(m Mount) Table {
	return slices.DeleteFunc(slices.Clone(t), func(inner Mount) bool { return inner.Parent != m.ID || inner.ID == m.ID })
}

// BindOptions returns the options with which mount(8) would make a bind mount of own again. It is recursive if it shows
// all mounts below its source, or would show a later one.
func (t Table) BindOptions(bind, own Mount) []string {
	copies, whole := t.copiesIn(bind, own)
	options := []string{"bind"}
	if whole && (len(copies) > 0 || bind.Receives) {
		options[0] = "rbind"
	}
	allReadOnly := whole && len(copies) > 0 && !slices.ContainsFunc(copies, func(m Mount) bool { return !IsReadOnly(m.Options) })
	for option := range strings.SplitSeq(bind.Options, ",") {
		if option == "ro" && allReadOnly {
			option = AllReadOnly
		}
		if slices.Contains([]string{"ro", AllReadOnly, "nosuid", "nodev", "noexec", "nosymfollow"}, option) {
			options = append(options, option)
		}
	}
	return options
}

// copiesIn returns the mounts in a bind mount of own that are also below its source. whole means that none is missing.
func (t Table) copiesIn(bind, own Mount) (copies Table, whole bool) {
	inside, source := map[string]Mount{}, path.Join(own.Dir, bind.Root)+"/"
	for _, m := range t.Inside(bind) {
		inside[strings.TrimPrefix(m.Dir, bind.Dir+"/")] = m
	}
	whole = true
	for _, m := range t.Inside(own) {
		below, inSource := strings.CutPrefix(m.Dir, source)
		if found := inside[below]; inSource && found.Device == m.Device {
			copies = append(copies, found)
		} else if inSource && !strings.Contains(m.Source, "@") { // a snapshot comes and goes
			whole = false
		}
	}
	return copies, whole
}
