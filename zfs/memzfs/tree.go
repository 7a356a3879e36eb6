package memzfs

import (
	"context"
	"slices"
	"strings"

	"tarn/zfs"
)

// parentOf returns the name of a dataset's parent, or "" for a pool.
func parentOf(name string) string { return name[:max(0, strings.LastIndexByte(name, '/'))] }

func within(name, root string) bool { return name == root || strings.HasPrefix(name, root+"/") }

// tree returns root and the datasets below it, sorted by name.
func (h *Host) tree(root string) (list []*dataset) {
	for name, d := range h.all {
		if within(name, root) {
			list = append(list, d)
		}
	}
	slices.SortFunc(list, func(a, b *dataset) int { return strings.Compare(a.name, b.name) })
	return list
}

// Rename moves a filesystem and those below it within their pool. Mounted ones stay mounted, and must not be Busy.
func (h *Host) Rename(ctx context.Context, from, to string) error {
	return h.do(ctx, "rename", from, func() error {
		if err := h.checkRename(from, to); err != nil {
			return err
		}
		for _, d := range h.tree(from) {
			delete(h.all, d.name)
			d.name = to + strings.TrimPrefix(d.name, from)
			h.all[d.name] = d
		}
		return nil
	})
}

func (h *Host) checkRename(from, to string) error {
	pool, _, _ := strings.Cut(from, "/")
	switch {
	case h.all[from] == nil:
		return fail("rename", from, zfs.ErrNotExist)
	case h.all[parentOf(to)] == nil:
		return fail("rename", parentOf(to), zfs.ErrNotExist)
	case h.all[to] != nil:
		return fail("rename", to, zfs.ErrExists)
	case within(to, from) || !within(to, pool):
		return fail("rename", to, zfs.ErrInvalid)
	case slices.ContainsFunc(h.tree(from), h.inUse):
		return fail("rename", from, zfs.ErrBusy)
	}
	return nil
}

// DestroyTree is a person's zfs destroy -r: it removes a filesystem with its snapshots and those below it, mounted or
// not. It removes nothing if one is Busy, or has a snapshot that is held or has a clone elsewhere.
func (h *Host) DestroyTree(ctx context.Context, root string) error {
	return h.do(ctx, "destroy", root, func() error {
		if err := h.checkDestroyTree(root); err != nil {
			return err
		}
		for _, d := range h.tree(root) {
			delete(h.all, d.name)
		}
		return nil
	})
}

func (h *Host) checkDestroyTree(root string) error {
	held := func(s *snapshot) bool { return len(s.holds) > 0 }
	for _, d := range h.all {
		switch inside := within(d.name, root); {
		case inside && h.inUse(d):
			return fail("destroy", d.name, zfs.ErrBusy)
		case inside && slices.ContainsFunc(d.snaps, held):
			return fail("destroy", d.name, zfs.ErrHeld)
		case !inside && d.origin != nil && within(d.origin.of.name, root):
			return fail("destroy", d.origin.of.name, zfs.ErrHasClones)
		}
	}
	if parentOf(root) == "" {
		return fail("destroy", root, zfs.ErrInvalid)
	}
	_, err := h.get("destroy", root)
	return err
}

// PeekTree returns root and the filesystems below it, sorted by name, without running the hooks.
func (h *Host) PeekTree(root string) (list []zfs.Dataset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.tree(root) {
		list = append(list, h.show(d))
	}
	return list
}
