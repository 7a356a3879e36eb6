package inplace

import (
	"context"
	"errors"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/agent/naming"
	"tarn/zfs"
)

// A volume below a member, or an excluded dataset that is mounted outside of the tree, has no copy. It would
// inherit the properties that tarn sets on the member, and so become read-only when the tree moves away.
// Spare sets its former values on the dataset itself, and records them in the mark zfs.PropSpared.

// sparedDefaults has the properties that tarn sets on members, with their values for a pool that has never set them.
var sparedDefaults = map[string]string{
	zfs.PropReadOnly: "off", zfs.PropSetuid: "on", zfs.PropDevices: "on", zfs.PropShareNFS: "off", zfs.PropShareSMB: "off", zfs.PropSystemdIgnore: "off",
}

// changesLater are those of them that a member may get only when it stops being active.
var changesLater = []string{zfs.PropReadOnly, zfs.PropSetuid, zfs.PropDevices}

// spare implements Spare.
func (s *Store) spare(ctx context.Context, p Place) error {
	_, claimed := s.Of(p.Dataset)
	if claimed || !s.hasOuterFellow(p) {
		return nil
	}
	have, err := s.cfg.Engine.Get(ctx, p.Dataset, append(slices.Sorted(maps.Keys(sparedDefaults)), zfs.PropMountpoint, naming.MarkReplica, naming.MarkSource)...)
	moves := have[naming.MarkReplica].Source == zfs.SourceLocal && have[naming.MarkSource].Source != zfs.SourceLocal
	if err != nil || moves || len(s.enclosing(p, have[zfs.PropMountpoint].Value)) > 0 {
		return err
	}
	volume := have[zfs.PropMountpoint].Value == "-" || have[zfs.PropMountpoint].Value == ""
	set, record := map[string]string{}, url.Values{"spared": {"on"}}
	for prop := range sparedDefaults {
		if isOwn(have[prop]) || volume && prop != zfs.PropReadOnly {
			continue
		}
		value, err := s.withoutTarn(ctx, p.Dataset, prop)
		if err != nil {
			return err
		}
		if value != "" && (value != have[prop].Value || slices.Contains(changesLater, prop)) {
			set[prop], record[prop] = value, []string{value}
		}
	}
	set[zfs.PropSpared] = record.Encode()
	return s.cfg.Engine.Set(ctx, p.Dataset, set)
}

// withoutTarn returns the value that a dataset would inherit if tarn had not changed the members above it. It
// returns "" if that is not known, or if it inherits from none of them.
func (s *Store) withoutTarn(ctx context.Context, dataset, prop string) (string, error) {
	passed := false
	for above := path.Dir(dataset); above != "."; above = path.Dir(above) {
		own, err := s.cfg.Engine.Get(ctx, above, prop, naming.MarkIgnoreWas)
		r, claimed := s.Of(above)
		switch value := r.before(prop, own[naming.MarkIgnoreWas]); {
		case err != nil, !claimed && isOwn(own[prop]) && !passed:
			return "", err
		case !claimed && isOwn(own[prop]):
			return own[prop].Value, nil
		case claimed && value != inherit:
			return value, nil
		}
		passed = passed || claimed
	}
	return sparedDefaults[prop], nil
}

// before returns a member's own value of a property before its adoption, inherit if it had none, and "" if that is
// not known. ignoreWas is its mark naming.MarkIgnoreWas.
func (r Record) before(prop string, ignoreWas zfs.Property) string {
	switch {
	case prop == zfs.PropReadOnly:
		return "off" // only writable datasets become members
	case prop == zfs.PropSystemdIgnore && ignoreWas.Source == zfs.SourceLocal && slices.Contains([]string{"on", "off"}, ignoreWas.Value):
		return ignoreWas.Value
	case prop == zfs.PropSystemdIgnore:
		return inherit
	}
	for _, assignment := range r.Original {
		if value, ok := strings.CutPrefix(assignment, prop+"="); ok {
			return value
		}
	}
	return ""
}

// isSpared reports whether a dataset, or one above it, has been spared.
func (s *Store) isSpared(ctx context.Context, dataset string) bool {
	got, _ := s.cfg.Engine.Get(ctx, dataset, zfs.PropSpared) // one that cannot be read is treated like the tree
	return isOwn(got[zfs.PropSpared]) || got[zfs.PropSpared].Source == zfs.SourceInherited
}

// unmountAlone unmounts a dataset ahead of zfs unmount, which on the kernel's ZFS would also unmount the datasets
// below it, wherever they are mounted.
func unmountAlone(dataset string) {
	if !zfs.KernelModule() {
		return
	}
	for _, dir := range zfs.MountedAt(dataset) {
		_ = unix.Unmount(dir, unix.UMOUNT_NOFOLLOW) // zfs unmount reports a failure
	}
}

// EndSparing undoes Spare for the listed datasets. A dataset keeps the values that it would not inherit, such as
// readonly=off below a read-only copy.
func EndSparing(ctx context.Context, e Engine, list []zfs.Dataset) (err error) {
	for _, d := range list {
		if d.Local(zfs.PropSpared) != "" {
			err = errors.Join(err, endSparing(ctx, e, d.Name))
		}
	}
	return err
}

func endSparing(ctx context.Context, e Engine, name string) error {
	props := slices.Sorted(maps.Keys(sparedDefaults))
	own, err := e.Get(ctx, name, append(props, zfs.PropSpared)...)
	if err != nil || own[zfs.PropSpared].Source != zfs.SourceLocal {
		return err
	}
	above, err := e.Get(ctx, path.Dir(name), append(props, naming.MarkPlace)...)
	if err != nil || above[naming.MarkPlace].Source == zfs.SourceLocal || above[naming.MarkPlace].Source == zfs.SourceInherited {
		return err // a member above it is given back later
	}
	set, _ := url.ParseQuery(own[zfs.PropSpared].Value) // a damaged mark leaves the values
	for _, prop := range props {
		inherited := above[prop].Value
		if zfs.IsUserProperty(prop) && !isOwn(above[prop]) && above[prop].Source != zfs.SourceInherited {
			inherited = sparedDefaults[prop]
		}
		if set.Has(prop) && own[prop].Value == set.Get(prop) && inherited == set.Get(prop) {
			if err := e.Inherit(ctx, name, prop); err != nil {
				return err
			}
		}
	}
	return e.Inherit(ctx, name, zfs.PropSpared)
}
