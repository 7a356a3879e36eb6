package zfs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

const (
	argumentLimit = 96 << 10  // of one argument; the kernel's is 128 KiB
	commandLimit  = 512 << 10 // of all arguments together; the kernel's is 2 MiB
	snapshotLimit = 960 << 10 // of a command that cannot be split; the root helper takes 1 MiB
)

// Snapshot takes all the named snapshots atomically.
func (h *Host) Snapshot(ctx context.Context, names ...string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "snapshot", &err)()
	total, seen := 0, map[string]bool{}
	for _, full := range names {
		ds, _, err := h.allowSnapshot(ctx, "snapshot", full)
		if err != nil {
			return err
		}
		if seen[ds] || poolOf(full) != poolOf(names[0]) {
			return &Error{Op: "snapshot", Object: full, Class: ErrInvalid, Text: "one call takes one snapshot of each filesystem, all of one pool"}
		}
		seen[ds] = true
		total += len(full) + 9
	}
	switch {
	case len(names) == 0:
		return nil
	case len(names) > 1 && !h.build.multiSnapshot:
		return &Error{Op: "snapshot", Object: names[0], Class: ErrUnsupported, Text: "this version takes one snapshot at a time"}
	case total > snapshotLimit:
		return &Error{Op: "snapshot", Object: names[0], Class: ErrInvalid, Text: fmt.Sprintf("%d names are too long for one command", len(names))}
	}
	_, err = h.run(ctx, "snapshot", names[0], append([]string{"snapshot"}, names...)...)
	return h.blameOwnReservation(ctx, names, err)
}

// RenameSnapshot renames a snapshot of a dataset. Its GUID does not change.
func (h *Host) RenameSnapshot(ctx context.Context, dataset, from, to string) error {
	for _, n := range []string{from, to} {
		if _, _, err := h.allowSnapshot(ctx, "rename", dataset+"@"+n); err != nil {
			return err
		}
	}
	_, err := h.run(ctx, "rename", dataset+"@"+from, "rename", dataset+"@"+from, dataset+"@"+to)
	return err
}

// DestroySnapshots destroys snapshots of one filesystem, in one transaction if the version supports
// that: one held or cloned snapshot then fails the whole call. Names that do not exist are skipped,
// provided that at least one exists.
func (h *Host) DestroySnapshots(ctx context.Context, dataset string, names ...string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "destroy_snapshots", &err)()
	for _, n := range names {
		if _, _, err := h.allowSnapshot(ctx, "destroy", dataset+"@"+n); err != nil {
			return err
		}
	}
	if len(names) == 0 {
		return h.allow(ctx, "destroy", dataset)
	}
	if !h.build.commaDestroy {
		return h.destroyOneByOne(ctx, dataset, names)
	}
	missing := 0
	parts := chunks(names, argumentLimit)
	for _, part := range parts {
		full := dataset + "@" + strings.Join(part, ",")
		_, err := h.run(ctx, "destroy", dataset+"@"+part[0], "destroy", full)
		if errors.Is(err, ErrNotExist) {
			if missing++; missing < len(parts) {
				continue
			}
		}
		if errors.Is(err, ErrBusy) { // OpenZFS up to 2.1 reports a held snapshot as busy
			return h.explainBusy(ctx, err, dataset, part)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// explainBusy returns ErrHeld if one of the named snapshots is held, and otherwise the error busy.
func (h *Host) explainBusy(ctx context.Context, busy error, dataset string, names []string) error {
	versions, err := h.Versions(ctx, dataset)
	if err != nil {
		return errors.Join(busy, err)
	}
	for _, v := range versions {
		if v.UserRefs > 0 && slices.Contains(names, v.Name) {
			return v.refuseHeld()
		}
	}
	return busy
}

func (v Version) refuseHeld() error {
	return &Error{Op: "destroy", Object: v.FullName(), Class: ErrHeld, Text: fmt.Sprintf("%d holds", v.UserRefs), Next: "who holds it lets go with zfs release TAG " + v.FullName()}
}

// chunks splits names so that each part joined with commas stays below limit bytes.
func chunks(names []string, limit int) [][]string {
	var parts [][]string
	begin, length := 0, 0
	for i, n := range names {
		if length += len(n) + 1; length > limit && i > begin {
			parts = append(parts, names[begin:i])
			begin, length = i, len(n)+1
		}
	}
	return append(parts, names[begin:])
}

// destroyOneByOne implements DestroySnapshots for zfs-fuse. Before destroying any snapshot it checks
// all of them for holds and for running sends of this Host, since zfs-fuse would destroy a snapshot
// that is being sent.
func (h *Host) destroyOneByOne(ctx context.Context, dataset string, names []string) error {
	versions, err := h.Versions(ctx, dataset)
	if err != nil {
		return err
	}
	have := map[string]Version{}
	for _, v := range versions {
		have[v.Name] = v
	}
	var there []string
	for _, n := range names {
		v, ok := have[n]
		switch {
		case !ok:
			continue
		case v.UserRefs > 0:
			return v.refuseHeld()
		case h.held.sending(v.FullName()):
			return &Error{Op: "destroy", Object: v.FullName(), Class: ErrBusy, Text: "it is being sent"}
		}
		there = append(there, n)
	}
	if len(there) == 0 {
		return &Error{Op: "destroy", Object: dataset + "@" + names[0], Class: ErrNotExist}
	}
	for _, n := range there {
		if _, err := h.run(ctx, "destroy", dataset+"@"+n, "destroy", dataset+"@"+n); err != nil && !errors.Is(err, ErrNotExist) {
			return err
		}
	}
	return nil
}

// Clone makes a writable filesystem of a snapshot. Without canmount among props it
// gets canmount=noauto.
func (h *Host) Clone(ctx context.Context, snapshot, name string, props map[string]string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "clone", &err)()
	if _, _, err := h.allowSnapshot(ctx, "clone", snapshot); err != nil {
		return err
	}
	if err := h.allow(ctx, "clone", name); err != nil {
		return err
	}
	args, err := h.creationArgs("clone", name, props)
	if err != nil {
		return err
	}
	_, err = h.run(ctx, "clone", name, append(args, snapshot, name)...)
	if err == nil && h.isFuse() && props[PropCanMount] != "on" { // zfs-fuse mounts it in spite of noauto
		return h.Unmount(ctx, name, false)
	}
	return err
}

// CheckClone returns the error with which the Launcher would refuse Clone, and changes nothing.
func (h *Host) CheckClone(ctx context.Context, snapshot, name string, props map[string]string) error {
	args, err := h.creationArgs("clone", name, props)
	if err != nil || h.launcher == nil {
		return err
	}
	return h.launcher.Permits(ctx, append(args, snapshot, name))
}

// Promote runs zfs promote, which moves a clone's origin snapshot and all earlier ones to the clone.
func (h *Host) Promote(ctx context.Context, name string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "promote", &err)()
	if err := h.allow(ctx, "promote", name); err != nil {
		return err
	}
	_, err = h.run(ctx, "promote", name, "promote", name)
	return err
}

// Rollback rolls a filesystem back to snapshot, which must be its newest.
func (h *Host) Rollback(ctx context.Context, snapshot string) error {
	if _, _, err := h.allowSnapshot(ctx, "rollback", snapshot); err != nil {
		return err
	}
	return h.runRetryingBusy(ctx, snapshot, "rollback", snapshot)
}
