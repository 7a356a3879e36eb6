package datasethome

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"tarn/agent/naming"
	"tarn/zfs"
)

// Original is the state of a dataset before its adoption, which is restored when it is given back.
type Original struct {
	// Props holds the local and received property values. Missing properties were inherited.
	Props   map[string]string
	Mounted bool
	// Path is the effective mountpoint, or "" if there was none.
	Path string
	// rights means that setuid and devices were recorded, so their absence from Props means that they
	// were inherited. Released builds did not record them.
	rights bool
}

// Getter reads properties of a dataset.
type Getter interface {
	Get(ctx context.Context, name string, props ...string) (map[string]zfs.Property, error)
}

// GetKnown is like Getter.Get, but it is not an error if the engine does not know a property.
func GetKnown(ctx context.Context, e Getter, name string, props ...string) (map[string]zfs.Property, error) {
	found, err := e.Get(ctx, name, props...)
	if err != nil && !errors.Is(err, zfs.ErrInvalid) && !errors.Is(err, zfs.ErrUnsupported) {
		return nil, fmt.Errorf("look at properties of %s: %w", name, err)
	}
	return found, nil
}

// Managed returns the properties that tarn controls on a replica's dataset.
func Managed() []string {
	return []string{zfs.PropReadOnly, zfs.PropCanMount, zfs.PropMountpoint, zfs.PropQuota, zfs.PropRefQuota}
}

// ReadOriginal reads the present state of a dataset.
func ReadOriginal(ctx context.Context, e Getter, d zfs.Dataset) (Original, error) {
	out := Original{Props: map[string]string{}, Mounted: d.Mounted, Path: d.Mountpoint}
	native, err := e.Get(ctx, d.Name, Managed()...)
	if err != nil {
		return out, fmt.Errorf("look at properties: %w", err)
	}
	exports, err := GetKnown(ctx, e, d.Name, zfs.PropShareNFS, zfs.PropShareSMB)
	rights, unread := GetKnown(ctx, e, d.Name, zfs.PropSetuid, zfs.PropDevices)
	out.rights = len(rights) > 0
	for _, group := range []map[string]zfs.Property{native, exports, rights} {
		for name, p := range group {
			if p.Source == zfs.SourceLocal || p.Source == zfs.SourceReceived {
				out.Props[name] = p.Value
			}
		}
	}
	return out, errors.Join(err, unread)
}

// OriginalOf returns the state that is recorded on a dataset. It is empty for one that tarn has created.
func OriginalOf(d zfs.Dataset) (Original, error) { return ParseOriginal(d.Local(naming.MarkWas)) }

// Exports returns those of sharenfs and sharesmb that were switched on, and that adoption must switch off.
func (o Original) Exports() []string {
	return slices.DeleteFunc([]string{zfs.PropShareNFS, zfs.PropShareSMB}, func(name string) bool { return cmp.Or(o.Props[name], off) == off })
}

// inheritedRights returns those of setuid and devices that the dataset is known to have inherited.
func (o Original) inheritedRights() []string {
	return slices.DeleteFunc([]string{zfs.PropSetuid, zfs.PropDevices}, func(name string) bool { return !o.rights || o.Props[name] != "" })
}

// ForgetExports changes the record of an adopted dataset, so that GiveBack leaves sharenfs and sharesmb off.
func ForgetExports(ctx context.Context, e Engine, d zfs.Dataset) error {
	before, err := OriginalOf(d)
	if err != nil || d.Local(naming.MarkWas) == "" {
		return err
	}
	before.Props[zfs.PropShareNFS], before.Props[zfs.PropShareSMB] = off, off
	return e.Set(ctx, d.Name, map[string]string{naming.MarkWas: before.String()})
}

// String encodes o as the value of naming.MarkWas.
func (o Original) String() string {
	v := url.Values{"path": {o.Path}}
	for name, value := range o.Props {
		v.Set("prop."+name, value)
	}
	if o.Mounted {
		v.Set("mounted", "yes")
	}
	if o.rights {
		v.Set("rights", "yes")
	}
	return v.Encode()
}

// ParseOriginal decodes the value of naming.MarkWas. Anyone who may set user properties can edit that mark, so
// unknown keys and properties that tarn does not manage are errors.
func ParseOriginal(text string) (Original, error) {
	v, err := url.ParseQuery(text)
	if err != nil {
		return Original{}, fmt.Errorf("read %s %q: %v: %w", naming.MarkWas, text, err, zfs.ErrInvalid)
	}
	o := Original{Props: map[string]string{}, Mounted: v.Get("mounted") == "yes", Path: v.Get("path"), rights: v.Get("rights") == "yes"}
	for key := range v {
		name, prop := strings.CutPrefix(key, "prop.")
		switch {
		case prop && slices.Contains(append(Managed(), zfs.PropShareNFS, zfs.PropShareSMB, zfs.PropSetuid, zfs.PropDevices), name):
			o.Props[name] = v.Get(key)
		case prop || key != "mounted" && key != "path" && key != "rights":
			return Original{}, fmt.Errorf("%s has %q: %w", naming.MarkWas, key, zfs.ErrInvalid)
		}
	}
	if o.Path != "" && (!path.IsAbs(o.Path) || path.Clean(o.Path) != o.Path) {
		return Original{}, fmt.Errorf("%s has path %q: %w", naming.MarkWas, o.Path, zfs.ErrInvalid)
	}
	return o, nil
}

// Assignments returns the name that a dataset had before its adoption, or "" if it was not adopted, and the
// NAME=VALUE pairs that restore its properties. NAME=inherit stands for zfs inherit.
func Assignments(d zfs.Dataset) (name string, assignments []string) {
	before, _ := OriginalOf(d) // GiveBack reports a damaged mark
	for prop, value := range before.Props {
		if prop != zfs.PropMountpoint || value == d.Mountpoint || !strings.HasPrefix(value, "/") {
			assignments = append(assignments, prop+"="+value)
		}
	}
	for _, prop := range before.inheritedRights() {
		assignments = append(assignments, prop+"=inherit")
	}
	for _, prop := range []string{zfs.PropMountpoint, zfs.PropShareNFS, zfs.PropShareSMB} {
		if d.Local(naming.MarkPlace) != "" && d.Local(naming.MarkWas) != "" && before.Props[prop] == "" {
			assignments = append(assignments, prop+"=inherit")
		}
	}
	return d.Local(naming.MarkFrom), append(assignments, zfs.PropCanMount+"="+on)
}
