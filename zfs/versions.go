package zfs

import (
	"context"
	"errors"
	"slices"
	"sort"
)

// Versions lists the snapshots and bookmarks of one filesystem, ordered by createtxg. Concurrent calls
// share one process. Names that ValidateSnapshot rejects are omitted.
func (h *Host) Versions(ctx context.Context, dataset string) (_ []Version, err error) {
	defer h.cfg.Meter.Time(&ctx, "versions", &err)()
	if err := h.allow(ctx, "list", dataset); err != nil {
		return nil, err
	}
	answers, errs, err := h.listings.do(ctx, dataset)
	if err != nil {
		return nil, &Error{Op: "list", Object: dataset, Class: err}
	}
	return answers[0], errs[0]
}

// VersionsBelow lists the versions of root and of all filesystems below it, by dataset, in one
// process.
func (h *Host) VersionsBelow(ctx context.Context, root string) (_ map[string][]Version, err error) {
	defer h.cfg.Meter.Time(&ctx, "versions_below", &err)()
	if err := h.allow(ctx, "list", root); err != nil {
		return nil, err
	}
	return h.listVersions(ctx, nil, scope{roots: []string{root}})
}

// VersionsOf is VersionsBelow for several roots of one pool. It leaves out those that are missing.
func (h *Host) VersionsOf(ctx context.Context, roots []string) (_ map[string][]Version, err error) {
	defer h.cfg.Meter.Time(&ctx, "versions_below", &err)()
	if err := h.allow(ctx, "list", roots...); err != nil {
		return nil, err
	}
	return h.listVersions(ctx, nil, scope{roots: roots, optional: true})
}

// Named returns the snapshots with the given full names, in the same order, with the zero Version for
// a missing one. Its cost does not depend on how many snapshots a filesystem has. Concurrent calls
// share one process.
func (h *Host) Named(ctx context.Context, names ...string) (_ []Version, err error) {
	defer h.cfg.Meter.Time(&ctx, "named", &err)()
	for _, full := range names {
		if _, _, err := h.allowSnapshot(ctx, "get", full); err != nil {
			return nil, err
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	var found []Version
	for _, part := range chunks(names, commandLimit) {
		list, errs, err := h.named.do(ctx, part...)
		if err != nil {
			return nil, &Error{Op: "get", Object: names[0], Class: err}
		}
		if err := errors.Join(errs...); err != nil {
			return nil, err
		}
		found = append(found, list...)
	}
	return found, nil
}

// readNamed looks up snapshots with one command. One missing name fails the whole command, in which
// case readNamed bisects the list.
func (h *Host) readNamed(ctx context.Context, names []string) ([]Version, []error) {
	found, errs := make([]Version, len(names)), make([]error, len(names))
	list, err := h.readVersions(ctx, nil, scope{roots: names})
	switch {
	case err == nil:
		at := make(map[string]Version, len(list))
		for _, v := range list {
			at[v.FullName()] = v
		}
		for i, full := range names {
			found[i] = at[full]
		}
	case !errors.Is(err, ErrNotExist):
		for i := range errs {
			errs[i] = err
		}
	case len(names) > 1:
		half := len(names) / 2
		a, aErrs := h.readNamed(ctx, names[:half])
		b, bErrs := h.readNamed(ctx, names[half:])
		return append(a, b...), append(aErrs, bErrs...)
	}
	return found, errs
}

// listTogether lists the versions of several filesystems with one command. If that fails, for example
// because one is missing, it lists each separately.
func (h *Host) listTogether(ctx context.Context, datasets []string) ([][]Version, []error) {
	lists, errs := make([][]Version, len(datasets)), make([]error, len(datasets))
	all, err := h.listVersions(ctx, []string{"-d", "1"}, scope{roots: datasets})
	for i, ds := range datasets {
		switch {
		case err == nil:
			lists[i] = all[ds]
		case len(datasets) == 1:
			errs[i] = err
		default:
			one, err := h.listVersions(ctx, []string{"-d", "1"}, scope{roots: []string{ds}})
			lists[i], errs[i] = one[ds], err
		}
	}
	return lists, errs
}

// listVersions returns the versions of the roots and their descendants, limited by the options in depth.
// They are grouped by filesystem and ordered by createtxg.
func (h *Host) listVersions(ctx context.Context, depth []string, s scope) (map[string][]Version, error) {
	list, err := h.readVersions(ctx, append([]string{"-r"}, depth...), s)
	if err != nil {
		return nil, err
	}
	sort.SliceStable(list, func(i, j int) bool {
		if list[i].CreateTXG != list[j].CreateTXG {
			return list[i].CreateTXG < list[j].CreateTXG
		}
		return list[i].Kind < list[j].Kind
	})
	all := map[string][]Version{}
	for _, v := range list {
		all[v.Dataset] = append(all[v.Dataset], v)
	}
	return all, nil
}

// readVersions lists the versions under the roots. depth holds -r and related options, or is empty if
// the roots are snapshot names.
func (h *Host) readVersions(ctx context.Context, depth []string, s scope) (list []Version, err error) {
	const columns = "guid,createtxg,creation,userrefs," + PropOwner
	verb, options := "get", []string{"-o", "name,property,value,source", columns}
	if h.build.listExact {
		verb, options = "list", []string{"-t", "snapshot,bookmark", "-o", "name," + columns}
	}
	out, err := h.runListing(ctx, verb, s, slices.Concat([]string{"-Hp"}, depth, options, s.roots)...)
	if err != nil {
		return nil, err
	}
	var records []record
	if h.build.listExact {
		list, err = parseVersions(out)
	} else if records, err = parseRecords(out); err == nil {
		list, err = versionsOf(records)
	}
	if err != nil {
		return nil, parseError(verb, s.roots[0], err)
	}
	return list, nil
}
