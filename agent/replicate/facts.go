package replicate

import (
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"tarn/agent/retention"
	"tarn/zfs"
)

// facts are what the storage says about one replica.
type facts struct {
	ds       *zfs.Dataset // nil: there is none
	away     string       // the name that it has now, if somebody renamed it
	marks    marks
	received retention.Periods // in which ds followed another replica
	versions zfs.History       // of ds, as the catalog had them when the step began
	staging  *zfs.Dataset
	// base is the snapshot that half an increment of ds stands on; 0 when there is none.
	base zfs.GUID
	// arrived is the snapshot that a full stream left in staging, complete.
	arrived zfs.GUID
	// asides are finished divergent copies.
	asides []zfs.Dataset
	// moved is a dataset put aside by a rebase that has not ended.
	moved *zfs.Dataset
	// former is what is under the dataset's former name, nil for nothing; orphan: that
	// name has no parent any more.
	former *former
	orphan bool
}

// flags of the streams by which the dataset came to be; "" when that is not known.
func (f *facts) flags() string {
	if f.ds == nil {
		return ""
	}
	return local(*f.ds, markFlags)
}

// lighter is what is left of flags without those that ask a feature of the target's pool for
// each way in which blocks of the source's can be compressed. They may change between
// streams, as -L may not: only the bytes on their way differ. "" when there were none.
func lighter(flags string) string {
	f, err := zfs.ParseStreamFlags(flags)
	if err != nil || f.Raw || !f.Compressed && !f.Embedded {
		return ""
	}
	f.Compressed, f.Embedded = false, false
	return f.String()
}

// moved returns the common GUID of an unfinished rebase.
func (f *facts) common() zfs.GUID {
	if f.moved == nil {
		return 0
	}
	g, _ := marksOf(*f.moved).rebase()
	return g
}

// lastAside is the copy of a kind that was put aside last; without a name if there is none.
func (f *facts) lastAside(kind func(zfs.Dataset) bool) (last zfs.Dataset) {
	for _, d := range f.asides {
		if kind(d) && (last.Name == "" || local(d, markSince) > local(last, markSince)) {
			last = d
		}
	}
	return last
}

// replaced is the dataset in whose place everything is sent again; "" if there is none.
func (f *facts) replaced() string {
	return f.lastAside(func(d zfs.Dataset) bool { return local(d, markBase) == zfs.GUID(0).String() }).Name
}

// managed are the marks of what was taken over and is put aside by now; none if nothing was.
func (f *facts) managed() map[string]string {
	last := f.lastAside(func(d zfs.Dataset) bool { return local(d, markWas) != "" })
	kept := map[string]string{}
	for _, mark := range []string{markFrom, markWas} {
		if value := local(last, mark); value != "" {
			kept[mark] = value
		}
	}
	return kept
}

// former is a dataset as it is under the name that it had before tarn.
type former struct {
	ds    zfs.Dataset
	marks marks
	// below is the name of one dataset below it, "" for none.
	below string
	// volume: it is no file system.
	volume bool
	// keyRoot is the dataset whose key it is encrypted with, "" for none; locked: that
	// key is not loaded.
	keyRoot string
	locked  bool
}

// was is how a dataset was before it was taken over: what is to be put back.
type was struct {
	// props are values of its own, by property; those not in it were inherited.
	props   map[string]string
	mounted bool
	// path is where it was or would have been mounted; "" for none.
	path string
	// rights says that props has setuid and devices unless they were inherited. Released builds did
	// not record them.
	rights bool
}

// exports are the exports of ZFS's own that have to be switched off.
func (w was) exports() []string {
	var list []string
	for _, name := range []string{propShareNFS, propShareSMB} {
		if v, own := w.props[name]; own && v != off {
			list = append(list, name)
		}
	}
	return list
}

// inheritedRights are those of setuid and devices that the dataset is known to have inherited.
func (w was) inheritedRights() []string {
	return slices.DeleteFunc([]string{zfs.PropSetuid, zfs.PropDevices}, func(name string) bool { return !w.rights || w.props[name] != "" })
}

// String is the value of markWas.
func (w was) String() string {
	v := url.Values{}
	for name, value := range w.props {
		v.Set("prop."+name, value)
	}
	if w.mounted {
		v.Set("mounted", "yes")
	}
	if w.rights {
		v.Set("rights", "yes")
	}
	v.Set("path", w.path)
	return v.Encode()
}

// parseWas reads the value of markWas. Marks can be edited by anybody with the right
// to do so: unknown keys and properties that tarn does not manage are an error.
func parseWas(text string) (was, error) {
	v, err := url.ParseQuery(text)
	if err != nil {
		return was{}, fmt.Errorf("read %s %q: %v: %w", markWas, text, err, zfs.ErrInvalid)
	}
	w := was{props: map[string]string{}, mounted: v.Get("mounted") == "yes", path: v.Get("path"), rights: v.Get("rights") == "yes"}
	for key := range v {
		name, prop := strings.CutPrefix(key, "prop.")
		switch {
		case prop && slices.Contains(append(managedProps(), propShareNFS, propShareSMB, zfs.PropSetuid, zfs.PropDevices), name):
			w.props[name] = v.Get(key)
		case prop || key != "mounted" && key != "path" && key != "rights":
			return was{}, fmt.Errorf("%s has %q: %w", markWas, key, zfs.ErrInvalid)
		}
	}
	if w.path != "" && (!path.IsAbs(w.path) || path.Clean(w.path) != w.path) {
		return was{}, fmt.Errorf("%s has path %q: %w", markWas, w.path, zfs.ErrInvalid)
	}
	return w, nil
}
