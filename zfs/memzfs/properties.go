package memzfs

import (
	"context"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"tarn/zfs"
)

// notInherited are the properties that apply only to the dataset on which they are set.
var notInherited = []string{
	zfs.PropCanMount, zfs.PropQuota, zfs.PropRefQuota, "reservation", "refreservation",
	zfs.PropEncryption, zfs.PropKeyFormat, zfs.PropKeyLocation,
}

// lookUp returns a property that is set on a dataset, or that it inherits.
func (h *Host) lookUp(d *dataset, name string) (zfs.Property, bool) {
	if value, own := d.props[name]; own {
		return zfs.Property{Value: value, Source: zfs.SourceLocal}, true
	}
	parent := h.all[parentOf(d.name)]
	if parent == nil || slices.Contains(notInherited, name) {
		return zfs.Property{}, false
	}
	p, ok := h.lookUp(parent, name)
	if !ok {
		return p, false
	}
	if name == zfs.PropMountpoint && path.IsAbs(p.Value) {
		p.Value = path.Join(p.Value, path.Base(d.name))
	}
	return zfs.Property{Value: p.Value, Source: zfs.SourceInherited}, true
}

// property is lookUp with the creation time and the default record size, and with "-" for another property that is not set.
func (h *Host) property(d *dataset, name string) zfs.Property {
	if name == "creation" {
		return zfs.Property{Value: strconv.FormatInt(d.created.Unix(), 10), Source: zfs.SourceNone}
	}
	if p, ok := h.lookUp(d, name); ok {
		return p
	}
	if name == zfs.PropRecordSize {
		return zfs.Property{Value: strconv.Itoa(zfs.DefaultRecordSize), Source: zfs.SourceDefault}
	}
	return zfs.Property{Value: "-", Source: zfs.SourceDefault}
}

// properties returns all properties that are set on a dataset, or that it inherits.
func (h *Host) properties(d *dataset) zfs.Properties {
	all := zfs.Properties{}
	for above := d; above != nil; above = h.all[parentOf(above.name)] {
		for name := range above.props {
			if p, ok := h.lookUp(d, name); ok {
				all[name] = p
			}
		}
	}
	return all
}

func (h *Host) readOnly(d *dataset) bool { return h.property(d, zfs.PropReadOnly).Value == "on" }

// mountpoint returns a dataset's directory, or "" for none and legacy.
func (h *Host) mountpoint(d *dataset) string {
	switch p, set := h.lookUp(d, zfs.PropMountpoint); {
	case !set:
		return "/" + d.name
	case p.Value == "none", p.Value == "legacy":
		return ""
	default:
		return p.Value
	}
}

// Get returns native and user properties, with their sources.
func (h *Host) Get(ctx context.Context, name string, props ...string) (out map[string]zfs.Property, err error) {
	err = h.do(ctx, "get", name, func() error {
		d, err := h.get("get", name)
		if err != nil {
			return err
		}
		out = map[string]zfs.Property{}
		for _, p := range props {
			out[p] = h.property(d, p)
		}
		return nil
	})
	return out, err
}

// AllProperties returns the properties that were set or inherited, and the defaults of a few others.
func (h *Host) AllProperties(ctx context.Context, root string, below bool) (out map[string]zfs.Properties, err error) {
	err = h.do(ctx, "get", root, func() error {
		out = map[string]zfs.Properties{}
		for name, d := range h.all {
			if name != root && (!below || !strings.HasPrefix(name, root+"/")) {
				continue
			}
			out[name] = zfs.Properties{}
			for prop, value := range map[string]string{zfs.PropACLType: "off", "exec": "on", "compression": "off", zfs.PropATime: "on"} {
				out[name][prop] = zfs.Property{Value: value, Source: zfs.SourceDefault}
			}
			maps.Copy(out[name], h.properties(d))
		}
		_, err := h.get("get", root)
		return err
	})
	return out, err
}

// Set writes local properties.
func (h *Host) Set(ctx context.Context, name string, props map[string]string) error {
	return h.do(ctx, "set", name, func() error {
		d, err := h.get("set", name)
		if err == nil {
			if size, set := props[zfs.PropRecordSize]; set && size != d.props[zfs.PropRecordSize] {
				d.resized = !h.readOnly(d)
			}
			maps.Copy(d.props, props)
			for _, limit := range []string{zfs.PropQuota, zfs.PropRefQuota, zfs.PropReservation, zfs.PropRefReservation} {
				if props[limit] == "none" {
					delete(d.props, limit) // zfs get shows "none" as the default
				}
			}
		}
		return err
	})
}

// Inherit removes a local property.
func (h *Host) Inherit(ctx context.Context, name, prop string) error {
	return h.do(ctx, "inherit", name, func() error {
		d, err := h.get("inherit", name)
		if err == nil {
			delete(d.props, prop)
		}
		return err
	})
}
