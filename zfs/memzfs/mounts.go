package memzfs

import (
	"context"
	"slices"
	"strings"

	"tarn/zfs"
)

// Mount marks a filesystem as mounted. It fails if the key is not loaded.
func (h *Host) Mount(ctx context.Context, name string) error {
	return h.do(ctx, "mount", name, func() error {
		d, err := h.get("mount", name)
		if err == nil && d.locked() {
			err = fail("mount", name, zfs.ErrKey)
		}
		if err == nil {
			d.mounted = true
		}
		return err
	})
}

// Mounts is zfs.Mounts for this host: inner mounts come before those that contain them. It runs no hooks.
func (h *Host) Mounts() (all []zfs.Mounted) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.all {
		if d.mounted {
			all = append(all, zfs.Mounted{Dataset: d.name, Dir: h.mountpoint(d)})
		}
	}
	slices.SortFunc(all, func(a, b zfs.Mounted) int { return strings.Compare(b.Dir, a.Dir) })
	return all
}

// MountAll is the zfs mount -a of a boot. It leaves out the pools' own filesystems, and runs no hooks.
func (h *Host) MountAll() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.all {
		if parentOf(d.name) != "" && h.mountsByItself(d) {
			d.mounted = true
		}
	}
}

// MountBeside is the zfs mount of another program, after zfs set readonly=off if writable is true. It runs no hooks.
func (h *Host) MountBeside(name string, writable bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if d := h.all[name]; d != nil && !d.locked() {
		if d.mounted = true; writable {
			d.props[zfs.PropReadOnly] = "off"
		}
	}
}

func (h *Host) mountsByItself(d *dataset) bool {
	canMount, set := d.props[zfs.PropCanMount]
	return (!set || canMount == "on") && h.mountpoint(d) != "" && !d.locked()
}

// Unmount unmounts a filesystem and, like ZFS, those that are mounted inside it. Without force it fails if Busy is set
// for one of them.
func (h *Host) Unmount(ctx context.Context, name string, force bool) error {
	return h.do(ctx, "unmount", name, func() error {
		top, err := h.get("unmount", name)
		if err != nil {
			return err
		}
		list := append(h.mountedInside(top), top)
		for _, d := range list {
			if h.Busy[d.name] && !force {
				return fail("unmount", d.name, zfs.ErrBusy)
			}
		}
		for _, d := range list {
			delete(h.Busy, d.name)
			d.mounted = false
		}
		return nil
	})
}

// mountedInside returns the filesystems below top whose mounts lie within its own.
func (h *Host) mountedInside(top *dataset) (list []*dataset) {
	dir := h.mountpoint(top)
	if !top.mounted || dir == "" {
		return nil
	}
	for _, d := range h.tree(top.name) {
		if d.mounted && strings.HasPrefix(h.mountpoint(d), dir+"/") {
			list = append(list, d)
		}
	}
	return list
}

func (h *Host) inUse(d *dataset) bool { return d.mounted && h.Busy[d.name] }

// Users names a program if the filesystem at a mountpoint is Busy. It runs no hooks.
func (h *Host) Users(_ context.Context, mountpoint string) ([]string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.all {
		if h.inUse(d) && h.mountpoint(d) == mountpoint {
			return []string{"a program"}, nil
		}
	}
	return nil, nil
}

// Writable returns the sorted names of the filesystems that are mounted and not read-only. It runs no hooks.
func (h *Host) Writable(context.Context) (names []string, _ error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for name, d := range h.all {
		if d.mounted && !h.readOnly(d) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// FenceWritable sets readonly=on. If the filesystem was mounted writable, it unmounts that and those inside it.
func (h *Host) FenceWritable(ctx context.Context, name string) error {
	return h.do(ctx, "fence", name, func() error {
		top, err := h.get("fence", name)
		if err != nil {
			return err
		}
		if !h.readOnly(top) {
			for _, d := range append(h.mountedInside(top), top) {
				d.mounted = false
			}
		}
		top.props[zfs.PropReadOnly] = "on"
		return nil
	})
}

// Fence acts like zfs.Fence on the kernel's ZFS, without running the hooks: it sets readonly=on, and unmounts
// the filesystem and those below it. One with zfs.PropSpared stays, unless it is mounted inside the filesystem.
func (h *Host) Fence(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	top := h.all[name]
	if top == nil {
		return
	}
	for _, d := range h.mountedInside(top) {
		d.mounted = false
	}
	for _, d := range h.tree(name) {
		if _, spared := h.lookUp(d, zfs.PropSpared); !spared || d == top {
			d.mounted = false
		}
	}
	top.props[zfs.PropReadOnly] = "on"
}
