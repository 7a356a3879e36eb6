package memzfs

import (
	"context"
	"maps"
	"strings"

	"tarn/zfs"
)

// path returns the dataset's mountpoint, or "" for none and legacy.
func (d *dataset) path() string {
	switch p, own := d.props[zfs.PropMountpoint]; {
	case !own:
		return "/" + d.name
	case p == "none", p == "legacy":
		return ""
	default:
		return p
	}
}

// Get returns native and user properties. This engine has no inheritance.
func (h *Host) Get(ctx context.Context, name string, props ...string) (out map[string]zfs.Property, err error) {
	err = h.do(ctx, "get", name, func() error {
		d, err := h.get("get", name)
		if err != nil {
			return err
		}
		out = map[string]zfs.Property{}
		for _, p := range props {
			out[p] = zfs.Property{Value: "-", Source: zfs.SourceDefault}
			if v, own := d.props[p]; own {
				out[p] = zfs.Property{Value: v, Source: zfs.SourceLocal}
			}
		}
		return nil
	})
	return out, err
}

// AllProperties returns the properties that were set, and the defaults of a few others.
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
			for prop, value := range d.props {
				out[name][prop] = zfs.Property{Value: value, Source: zfs.SourceLocal}
			}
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
			maps.Copy(d.props, props)
			for _, limit := range []string{zfs.PropQuota, zfs.PropRefQuota} {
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
