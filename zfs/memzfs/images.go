package memzfs

import (
	"maps"
	"slices"
	"strings"
	"time"

	"tarn/zfs"
)

// Image is a filesystem with its stored content and its local properties.
type Image struct {
	Name       string
	GUID       zfs.GUID
	Properties map[string]string
	Content    []byte
	// Spoiled means that a file beside Content has wrong bytes.
	Spoiled bool
	// Snapshots are in the order of their creation.
	Snapshots []SnapshotImage
}

// SnapshotImage is a snapshot with its stored content.
type SnapshotImage struct {
	Name     string
	GUID     zfs.GUID
	Creation time.Time
	Content  []byte
}

// Images returns all filesystems, sorted by name, without running the hooks. The caller must not change their contents.
func (h *Host) Images() []Image {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make([]Image, 0, len(h.all))
	for _, d := range h.all {
		image := Image{d.name, d.guid, maps.Clone(d.props), d.data, d.file.Spoiled, make([]SnapshotImage, len(d.snaps))}
		for i, s := range d.snaps {
			image.Snapshots[i] = SnapshotImage{s.name, s.guid, s.creation, s.data}
		}
		all = append(all, image)
	}
	slices.SortFunc(all, func(a, b Image) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// Rewrite replaces the content of a filesystem like a client, and fails unless it is mounted and writable.
func (h *Host) Rewrite(name, text string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	d, err := h.get("write", name)
	switch {
	case err != nil:
		return err
	case !d.mounted:
		return fail("write", name, zfs.ErrNotMounted)
	case h.readOnly(d):
		return fail("write", name, zfs.ErrReadOnly)
	}
	stored, err := d.crypt([]byte(text), 0)
	if err == nil {
		d.data, d.written = stored, d.written+changed(d.data, stored)
		h.overwriteBystander(d)
	}
	return err
}

// RollBack is another program's zfs rollback -r, which is also the first half of zfs receive -F. It changes nothing if a later
// snapshot is held or cloned, and runs no hooks.
func (h *Host) RollBack(full string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	to, err := h.snapshotNamed("rollback", full)
	if err != nil {
		return err
	}
	d := to.of
	kept := slices.Index(d.snaps, to) + 1
	if d.partial != nil || slices.ContainsFunc(d.snaps[kept:], func(s *snapshot) bool { return len(s.holds) > 0 || h.cloned(s) }) {
		return fail("rollback", full, zfs.ErrBusy)
	}
	d.snaps, d.data, d.file, d.written = d.snaps[:kept], to.data, to.file, 0
	d.marks = slices.DeleteFunc(d.marks, func(m zfs.Version) bool { return m.CreateTXG > to.txg })
	return nil
}

// changed returns the number of bytes from the first difference between two contents to the end of the longer one.
func changed(before, after []byte) int64 {
	same := 0
	for same < min(len(before), len(after)) && before[same] == after[same] {
		same++
	}
	return int64(max(len(before), len(after)) - same)
}
