package dirzfs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"strconv"
	"strings"

	"tarn/zfs"
)

// checkProperty validates one property and returns its canonical value.
func (p *pool) checkProperty(ds, name, value string) (string, error) {
	bad := func(rule string) (string, error) {
		return "", fmt.Errorf("%w: property %s=%q: %s", zfs.ErrInvalid, name, value, rule)
	}
	switch name {
	case zfs.PropQuota, zfs.PropRefQuota:
		if value == "none" {
			return "0", nil
		}
		if n, err := strconv.ParseUint(value, 10, 63); err == nil {
			return strconv.FormatUint(n, 10), nil
		}
		return bad("must be none or bytes")
	case zfs.PropReadOnly, zfs.PropATime:
		if value == "on" || value == "off" {
			return value, nil
		}
		return bad("must be on or off")
	case zfs.PropCanMount:
		if value == "on" || value == "off" || value == "noauto" {
			return value, nil
		}
		return bad("must be on, off or noauto")
	case zfs.PropMountpoint:
		if value == "none" || value == p.mountDir(ds) {
			return value, nil
		}
		if strings.HasPrefix(value, "/") {
			return "", fmt.Errorf("%w: property mountpoint=%q: a directory pool mounts at %s or not at all", zfs.ErrUnsupported, value, p.mountDir(ds))
		}
		return bad("must be none or absolute")
	case zfs.PropEncryption, zfs.PropKeyFormat, zfs.PropKeyLocation:
		return "", fmt.Errorf("%w: property %s: a directory pool cannot encrypt", zfs.ErrUnsupported, name)
	}
	return value, zfs.ValidateUserProperty(name, value)
}

// defaults returns the default values of a dataset's native properties.
func (p *pool) defaults(ds string) map[string]zfs.Property {
	all := map[string]zfs.Property{}
	for name, value := range map[string]string{
		zfs.PropQuota: "0", zfs.PropRefQuota: "0", zfs.PropReadOnly: "off", zfs.PropATime: "off", zfs.PropCanMount: "on",
		zfs.PropMountpoint: p.mountDir(ds),
	} {
		all[name] = zfs.Property{Value: value, Source: zfs.SourceDefault}
	}
	return all
}

// inherited reports whether child datasets inherit a property with this value.
func inherited(name, value string) bool {
	switch name {
	case zfs.PropQuota, zfs.PropRefQuota, zfs.PropCanMount:
		return false
	}
	return name != zfs.PropMountpoint || value == "none"
}

// properties returns the effective values of all properties of a dataset.
func (m meta) properties(ds *datasetRec) (map[string]zfs.Property, error) {
	all := m.p.defaults(ds.Name)
	for d, source := ds, zfs.SourceLocal; ; source = zfs.SourceInherited {
		for name, value := range d.Props {
			if nearer, ok := all[name]; ok && nearer.Source != zfs.SourceDefault || d != ds && !inherited(name, value) {
				continue
			}
			all[name] = zfs.Property{Value: value, Source: source}
		}
		up := parentOf(d.Name)
		if up == "" {
			return all, nil
		}
		var err error
		if d, err = m.dataset(up); err != nil {
			return nil, err
		}
	}
}

func parentOf(name string) string { return name[:max(0, strings.LastIndexByte(name, '/'))] }

func (p *pool) isReadOnly(ds *datasetRec) (on bool, err error) {
	err = p.view(func(m meta) error {
		props, err := m.properties(ds)
		on = props[zfs.PropReadOnly].Value == "on"
		return err
	})
	return on, err
}

// Get returns the effective values and sources of properties. An unset user property is "-" with
// zfs.SourceNone. Without names, Get returns the native properties and all user properties that are
// set.
func (h *Host) Get(ctx context.Context, name string, props ...string) (out map[string]zfs.Property, err error) {
	err = h.read(ctx, "get", name, func(m meta, ds *datasetRec) error {
		all, err := m.properties(ds)
		if len(props) == 0 || err != nil {
			out = all
			return err
		}
		out = map[string]zfs.Property{}
		for _, n := range props {
			p, ok := all[n]
			if !ok {
				if err := zfs.ValidateUserProperty(n, ""); err != nil {
					return err
				}
				p = zfs.Property{Value: "-", Source: zfs.SourceNone}
			}
			out[n] = p
		}
		return nil
	})
	return out, err
}

// AllProperties returns the properties of root, and with below those of all datasets below it.
func (h *Host) AllProperties(ctx context.Context, root string, below bool) (out map[string]zfs.Properties, err error) {
	err = h.read(ctx, "get", root, func(m meta, ds *datasetRec) (err error) {
		list := []*datasetRec{ds}
		if below {
			list, err = m.below(root)
		}
		out = make(map[string]zfs.Properties, len(list))
		for i := 0; i < len(list) && err == nil; i++ {
			out[list[i].Name], err = m.properties(list[i])
		}
		return err
	})
	return out, err
}

// Set sets local property values. A quota below the current usage fails with zfs.ErrNoSpace. Changing
// readonly does not change the files' permissions.
func (h *Host) Set(ctx context.Context, name string, props map[string]string) (err error) {
	defer h.meter.Time(&ctx, "set", &err)()
	return h.changeProperties(ctx, "set", name, func(m meta, ds *datasetRec) error {
		clean, err := m.p.checkProperties(name, props)
		if err != nil {
			return err
		}
		if clean[zfs.PropMountpoint] == "none" && m.p.isMounted(ds) {
			return fmt.Errorf("%w: unmount %s before taking its mountpoint away", zfs.ErrBusy, name)
		}
		if err := m.quotaFits(ds, clean); err != nil {
			return err
		}
		if ds.Props == nil {
			ds.Props = map[string]string{}
		}
		maps.Copy(ds.Props, clean)
		for _, limit := range []string{zfs.PropQuota, zfs.PropRefQuota} {
			if clean[limit] == "0" {
				delete(ds.Props, limit) // as with ZFS, where no limit is the default
			}
		}
		return nil
	})
}

// Inherit removes a local value.
func (h *Host) Inherit(ctx context.Context, name, prop string) error {
	return h.changeProperties(ctx, "inherit", name, func(m meta, ds *datasetRec) error {
		if _, native := m.p.defaults(name)[prop]; !native {
			if err := zfs.ValidateUserProperty(prop, ""); err != nil {
				return err
			}
		}
		delete(ds.Props, prop)
		return nil
	})
}

// changeProperties applies change to a dataset's record. It then syncs the files of that dataset and
// its descendants if they are mounted and writable.
func (h *Host) changeProperties(ctx context.Context, op, name string, change func(meta, *datasetRec) error) error {
	return h.onPool(ctx, op, name, func(p *pool) error {
		list, unlock, err := p.lock(ctx, allBelow(name))
		defer unlock()
		if err != nil {
			return err
		}
		list[0].Props = maps.Clone(list[0].Props)
		if err := p.update(func(m meta) error { return cmp.Or(change(m, list[0]), m.putDataset(list[0])) }); err != nil {
			return err
		}
		for _, ds := range list {
			if ds.Boot == "" || !p.isMounted(ds) {
				continue
			}
			readOnly, err := p.isReadOnly(ds)
			if err == nil && !readOnly {
				err = p.makeDurable(ds)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (p *pool) checkProperties(ds string, props map[string]string) (map[string]string, error) {
	clean := make(map[string]string, len(props))
	for k, v := range props {
		value, err := p.checkProperty(ds, k, v)
		if err != nil {
			return nil, err
		}
		clean[k] = value
	}
	return clean, nil
}

func (m meta) quotaFits(ds *datasetRec, props map[string]string) error {
	base, err := m.base(ds)
	if err != nil {
		return err
	}
	if limit := parseQuota(props[zfs.PropRefQuota]); limit > 0 && base.Referenced > limit {
		return fmt.Errorf("%w: refquota %d is less than the %d bytes referred to", zfs.ErrNoSpace, limit, base.Referenced)
	}
	used, err := m.usedBelow(ds.Name)
	if limit := parseQuota(props[zfs.PropQuota]); err == nil && limit > 0 && used > limit {
		err = fmt.Errorf("%w: quota %d is less than the %d bytes used", zfs.ErrNoSpace, limit, used)
	}
	return err
}

// parseQuota parses an already validated quota. 0 means no limit.
func parseQuota(v string) int64 {
	n, _ := strconv.ParseInt(v, 10, 64) // 0 if unset
	return n
}

// usedBelow returns the bytes used by the snapshots of a dataset and its descendants: the sum of each
// snapshot's Written. Live changes are not included.
func (m meta) usedBelow(name string) (n int64, err error) {
	all, err := m.below(name)
	for _, d := range all {
		snaps, err := m.snapshots(d.GUID)
		if err != nil {
			return 0, err
		}
		for _, s := range snaps {
			n += s.Written
		}
	}
	return n, err
}

// quotaRoom returns the bytes left under the quotas of a dataset and its ancestors, or math.MaxInt64
// if none has a quota.
func (m meta) quotaRoom(ds *datasetRec) (int64, error) {
	room := int64(math.MaxInt64)
	for d := ds; ; {
		if q := parseQuota(d.Props[zfs.PropQuota]); q > 0 {
			used, err := m.usedBelow(d.Name)
			if err != nil {
				return 0, err
			}
			room = min(room, q-used)
		}
		up := parentOf(d.Name)
		if up == "" {
			return room, nil
		}
		var err error
		if d, err = m.dataset(up); err != nil {
			return 0, err
		}
	}
}
