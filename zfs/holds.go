package zfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
)

// maxTag is the longest tag of a hold in bytes.
const maxTag = 255

func (h *Host) allowHold(ctx context.Context, op, tag string, snapshots []string) error {
	if err := ValidateComponent(tag); err != nil || len(tag) > maxTag {
		return &Error{Op: op, Object: tag, Class: ErrInvalid, Text: fmt.Sprintf("tag of a hold: %v", err)}
	}
	for _, s := range snapshots {
		if _, _, err := h.allowSnapshot(ctx, op, s); err != nil {
			return err
		}
	}
	return nil
}

// Hold puts one tag on snapshots. A snapshot that has the tag already keeps it. After an
// error any of the others may have got the tag.
func (h *Host) Hold(ctx context.Context, tag string, snapshots ...string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "hold", &err)()
	return h.tagEach(ctx, "hold", tag, snapshots, "tag already exists")
}

// Release takes a tag off the snapshots that have it. After an error any of them may
// have lost the tag.
func (h *Host) Release(ctx context.Context, tag string, snapshots ...string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "release", &err)()
	return h.tagEach(ctx, "release", tag, snapshots, "no such tag on this dataset")
}

// tagEach runs zfs hold or zfs release. Both process their arguments one by one, continue after a
// failure, and print one line per failure (zfs_do_hold_rele_impl). A line that contains harmless means
// that the snapshot is already in the desired state, and is ignored.
func (h *Host) tagEach(ctx context.Context, op, tag string, snapshots []string, harmless string) error {
	if err := h.allowHold(ctx, op, tag, snapshots); err != nil || len(snapshots) == 0 {
		return err
	}
	size := len(snapshots)
	if !h.isFuse() {
		size = (size + tagsAtOnce - 1) / tagsAtOnce
	}
	parts := slices.Collect(slices.Chunk(snapshots, size))
	errs := make([]error, len(parts))
	var all sync.WaitGroup
	for i, part := range parts {
		all.Go(func() {
			_, err := h.run(ctx, op, part[0], append([]string{op, tag}, part...)...)
			errs[i] = worstLine(err, harmless)
		})
	}
	all.Wait()
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil && !errors.Is(err, ErrNotExist) }); i >= 0 {
		return errs[i]
	}
	return cmp.Or(errs...)
}

// tagsAtOnce limits the processes of one Hold or Release. Each snapshot of a command takes a transaction
// group, and commands that run at the same time share them.
const tagsAtOnce = 4

// worstLine reduces the per-snapshot messages of a batch to one error. It returns ErrNotExist only if
// missing snapshots were the only failure, because callers may ignore that class.
func worstLine(err error, harmless string) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || strings.TrimSpace(e.Text) == "" || e.Class == ErrPoolUnavailable || e.Class == ErrHung {
		return err
	}
	var worst error
	for line := range strings.Lines(e.Text) {
		if strings.Contains(line, harmless) || strings.TrimSpace(line) == "" {
			continue
		}
		if worst = classify(e.Op, e.Object, line, ""); errors.Is(worst, ErrNotExist) {
			continue
		}
		if e.Class != ErrNotExist && e.Class != ErrExists && errors.Is(worst, ErrUnclassified) {
			return err
		}
		return worst
	}
	return worst
}

// Holds lists the holds on a snapshot, sorted by tag. It returns ErrUnsupported on zfs-fuse, which
// only counts them (Version.UserRefs).
func (h *Host) Holds(ctx context.Context, snapshot string) ([]Hold, error) {
	if _, _, err := h.allowSnapshot(ctx, "holds", snapshot); err != nil {
		return nil, err
	}
	if !h.build.holdsListed {
		return nil, &Error{Op: "holds", Object: snapshot, Class: ErrUnsupported, Text: "this version does not list holds"}
	}
	flags := "-H"
	if h.build.holdsExact {
		flags = "-Hp"
	}
	out, err := h.run(ctx, "holds", snapshot, "holds", flags, snapshot)
	if err != nil {
		return nil, err
	}
	list, err := parseHolds(string(out))
	if err != nil {
		return nil, parseError("holds", snapshot, err)
	}
	sort.Slice(list, func(i, j int) bool { return list[i].Tag < list[j].Tag })
	return list, nil
}

// Bookmark creates a bookmark of a snapshot. If the bookmark already exists, it returns nil if the
// GUID is the same, and otherwise ErrExists.
func (h *Host) Bookmark(ctx context.Context, snapshot, bookmark string) error {
	dataset, name, err := h.allowSnapshot(ctx, "bookmark", snapshot)
	if err != nil {
		return err
	}
	if _, err := h.allowBookmark(ctx, "bookmark", bookmark); err != nil {
		return err
	}
	if !h.build.bookmarks {
		return &Error{Op: "bookmark", Object: snapshot, Class: ErrUnsupported, Text: "this version has no bookmarks"}
	}
	_, err = h.run(ctx, "bookmark", snapshot, "bookmark", snapshot, bookmark)
	if !errors.Is(err, ErrExists) {
		return err
	}
	list, listErr := h.Versions(ctx, dataset)
	if listErr != nil {
		return listErr
	}
	var of, at GUID
	for _, v := range list {
		if v.Kind == KindSnapshot && v.Name == name {
			of = v.GUID
		}
		if v.FullName() == bookmark {
			at = v.GUID
		}
	}
	if of != 0 && of == at {
		return nil
	}
	return err
}

// DestroyBookmark removes one bookmark.
func (h *Host) DestroyBookmark(ctx context.Context, bookmark string) error {
	if _, err := h.allowBookmark(ctx, "destroy", bookmark); err != nil {
		return err
	}
	if !h.build.bookmarks {
		return &Error{Op: "destroy", Object: bookmark, Class: ErrNotExist, Text: "this version has no bookmarks"}
	}
	_, err := h.run(ctx, "destroy", bookmark, "destroy", bookmark)
	return err
}
