package zfs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
)

// shownProperties are the properties from which a Dataset is built. Old versions omit the first three
// from "zfs get all".
var shownProperties = []string{
	"guid", "createtxg", "", // written or unique
	"mounted", PropMountpoint, PropCanMount, PropReadOnly, "origin", "used", "usedbysnapshots", "referenced", "available", PropQuota, PropRefQuota,
	"type", "refreservation", "usedbyrefreservation", "reservation",
}

// settable are the native properties that the engine may set, in addition to the replicated ones in
// travelling.
var settable = []string{
	PropQuota, PropReadOnly, PropCanMount, PropMountpoint, PropOverlay, PropZoned, PropRefQuota, "reservation", "refreservation",
	"sharenfs", "sharesmb", PropSetuid, PropDevices, PropEncryption, PropKeyFormat, PropKeyLocation, PropVolMode,
}

// ofFilesystems are those of the settable properties that ZFS refuses for a volume.
var ofFilesystems = []string{PropQuota, PropRefQuota, PropCanMount, PropMountpoint, PropOverlay, PropZoned, PropShareNFS, PropShareSMB, PropSetuid, PropDevices}

// options validates properties and formats them as name=value arguments. Native properties come first,
// so that a dataset has its mount settings before it gets the user properties that mark its role.
func (h *Host) options(op, object string, props map[string]string) ([]string, error) {
	var natives, marks []string
	for name, value := range props {
		if props[PropVolMode] != "" && slices.Contains(ofFilesystems, name) {
			continue
		}
		if _, travels := travelling[name]; travels || slices.Contains(settable, name) {
			if value == "" || strings.ContainsAny(value, "\x00\n") {
				return nil, &Error{Op: op, Object: object, Class: ErrInvalid, Text: fmt.Sprintf("property %s=%q", name, value)}
			}
			if value == "0" && (name == PropQuota || name == PropRefQuota) {
				value = "none" // zfs get -p prints "0", but zfs set requires "none"
			}
			natives = append(natives, name+"="+value)
			continue
		}
		if err := ValidateUserProperty(name, value); err != nil {
			return nil, &Error{Op: op, Object: object, Class: ErrInvalid, Text: err.Error()}
		}
		marks = append(marks, name+"="+value)
	}
	sort.Strings(natives)
	sort.Strings(marks)
	return append(natives, marks...), nil
}

// Create creates a filesystem, and with parents its missing ancestors. Unless props sets canmount, it
// gets canmount=noauto, so that it is mounted only on request.
func (h *Host) Create(ctx context.Context, name string, props map[string]string, parents bool) (err error) {
	defer h.cfg.Meter.Time(&ctx, "create", &err)()
	if err := h.allow(ctx, "create", name); err != nil {
		return err
	}
	args, err := h.creationArgs("create", name, props)
	if err != nil {
		return err
	}
	defer func() { err = h.blameReservations(ctx, err) }()
	_, err = h.run(ctx, "create", name, append(args, name)...)
	slash := strings.LastIndexByte(name, '/')
	if !parents || !errors.Is(err, ErrNotExist) || slash < 0 {
		return err
	}
	parent := name[:slash]
	made := h.Create(ctx, parent, map[string]string{PropCanMount: "off"}, strings.Contains(parent, "/"))
	if made != nil && !errors.Is(made, ErrExists) {
		return made
	}
	_, err = h.run(ctx, "create", name, append(args, name)...)
	return err
}

// creationArgs returns the arguments of zfs create or clone: the verb and a -o option for each
// property.
func (h *Host) creationArgs(verb, name string, props map[string]string) ([]string, error) {
	if props[PropEncryption] != "" && !h.build.raw {
		return nil, &Error{Op: verb, Object: name, Class: ErrUnsupported, Text: "this version has no encryption"}
	}
	options, err := h.options(verb, name, withNoauto(props))
	if err != nil {
		return nil, err
	}
	args := []string{verb}
	for _, o := range options {
		args = append(args, "-o", o)
	}
	return args, nil
}

// withNoauto returns props plus canmount=noauto, unless props already sets canmount.
func withNoauto(props map[string]string) map[string]string {
	if _, said := props[PropCanMount]; said {
		return props
	}
	with := map[string]string{PropCanMount: "noauto"}
	maps.Copy(with, props)
	return with
}

// Dataset returns the state of one filesystem or volume.
func (h *Host) Dataset(ctx context.Context, name string) (_ Dataset, err error) {
	defer h.cfg.Meter.Time(&ctx, "get", &err)()
	list, err := h.describe(ctx, scope{roots: []string{name}})
	if err != nil {
		return Dataset{}, err
	}
	if len(list) != 1 || list[0].Name != name {
		return Dataset{}, &Error{Op: "get", Object: name, Class: ErrNotExist, Text: "neither a filesystem nor a volume"}
	}
	return list[0], nil
}

// Datasets returns root and all datasets below it, sorted by name, in one process (two on zfs-fuse).
func (h *Host) Datasets(ctx context.Context, root string) (_ []Dataset, err error) {
	defer h.cfg.Meter.Time(&ctx, "list", &err)()
	return h.describe(ctx, scope{roots: []string{root}, below: true})
}

// DatasetsOf is Datasets for several roots of one pool. It leaves out those that are missing.
func (h *Host) DatasetsOf(ctx context.Context, roots []string) (_ []Dataset, err error) {
	defer h.cfg.Meter.Time(&ctx, "list", &err)()
	return h.describe(ctx, scope{roots: roots, below: true, optional: true})
}

// Each is Dataset for several datasets of one pool, sorted by name. It leaves out those that are missing.
func (h *Host) Each(ctx context.Context, names []string) (_ []Dataset, err error) {
	defer h.cfg.Meter.Time(&ctx, "get", &err)()
	return h.describe(ctx, scope{roots: names, optional: true})
}

// scope selects the datasets of a listing: the roots, and with below all under them. optional roots may be missing.
type scope struct {
	roots           []string
	below, optional bool
}

func (h *Host) describe(ctx context.Context, s scope) ([]Dataset, error) {
	if err := h.allow(ctx, "get", s.roots...); err != nil { // also probes which properties this version has
		return nil, err
	}
	records, err := h.records(ctx, s, h.propertyLists())
	if err != nil {
		return nil, err
	}
	list, err := datasetsOf(records)
	if err != nil {
		return nil, parseError("get", s.roots[0], err)
	}
	if !h.isFuse() {
		discountBinds(list)
		h.objsets.note(list)
	}
	sort.Slice(list, func(i, j int) bool { return list[i].Name < list[j].Name })
	return list, nil
}

// records reads lists of properties. A scope with one root may share its commands with others.
func (h *Host) records(ctx context.Context, s scope, lists []string) (records []record, _ error) {
	if err := h.allow(ctx, "get", s.roots...); err != nil {
		return nil, err
	}
	if len(s.roots) != 1 || s.optional || s.below && !h.build.getTypes {
		return h.listRecords(ctx, s, lists)
	}
	for _, props := range lists {
		part, err := h.read(ctx, s.roots[0], props, s.below)
		if err != nil {
			return nil, err
		}
		records = append(records, part...)
	}
	return records, nil
}

// listRecords runs zfs get once for each list of properties.
func (h *Host) listRecords(ctx context.Context, s scope, lists []string) (records []record, _ error) {
	flags, names, err := h.targets(ctx, s)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	for _, props := range lists {
		out, err := h.runListing(ctx, "get", s, slices.Concat(recordFlags, flags, []string{props}, names)...)
		if err != nil {
			return nil, err
		}
		part, err := parseRecords(out)
		if err != nil {
			return nil, parseError("get", s.roots[0], err)
		}
		records = append(records, part...)
	}
	return records, nil
}

func parseError(op, object string, err error) *Error {
	return &Error{Op: op, Object: object, Class: ErrUnclassified, Text: "answer not understood: " + err.Error(), Next: nextStep(ErrUnclassified, object, "")}
}

// runListing runs zfs get or zfs list. Both go on after a name that they cannot open.
func (h *Host) runListing(ctx context.Context, verb string, s scope, args ...string) (string, error) {
	out, err := h.run(ctx, verb, s.roots[0], append([]string{verb}, args...)...)
	if err != nil && !s.excuses(err) {
		return "", err
	}
	return string(out), nil
}

// excuses reports whether a listing failed only for datasets that may be missing: optional roots, and
// datasets below the roots that were destroyed or renamed while it ran.
func (s scope) excuses(err error) bool {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Class != ErrNotExist {
		return false
	}
	text := e.Text
	if len(text) >= textLimit { // the last line is cut off
		text = text[:strings.LastIndexByte(text, '\n')+1]
	}
	for line := range strings.Lines(text) {
		missing := strings.Contains(line, "does not exist")
		vanished := missing && s.below && strings.Contains(line, "'"+s.roots[0]+"/")
		if !vanished && !(s.optional && missing) {
			return false
		}
	}
	return text != ""
}

// targets returns the arguments of zfs get that select a scope. It uses -r and -t where supported. zfs-fuse
// would include every snapshot, so there the names come from zfs list.
func (h *Host) targets(ctx context.Context, s scope) (flags, names []string, err error) {
	switch err := h.allow(ctx, "get", s.roots...); {
	case err != nil || !s.below && !h.build.getTypes:
		return nil, s.roots, err
	case !s.below:
		return []string{"-t", "filesystem,volume"}, s.roots, nil
	case h.build.getTypes:
		return []string{"-t", "filesystem,volume", "-r"}, s.roots, nil
	}
	out, err := h.runListing(ctx, "list", s, append([]string{"-H", "-r", "-t", "filesystem", "-o", "name"}, s.roots...)...)
	return nil, datasetNames(out), err
}

// datasetNames returns the valid dataset names in a listing. It omits the temporary clones of running
// receives (%recv).
func datasetNames(out string) []string {
	names := strings.Split(strings.TrimSuffix(out, "\n"), "\n")
	return slices.DeleteFunc(names, func(n string) bool { return ValidateDataset(n) != nil })
}

// propertyLists returns the property arguments for zfs get: one list, or two on versions where "all"
// omits some properties.
func (h *Host) propertyLists() []string {
	named := slices.Clone(shownProperties)
	if named[2] = "unique"; h.build.written {
		named[2] = "written"
	}
	if h.build.bookmarks {
		named = append(append(named, PropOverlay, PropZoned), ofMountFlags...)
	}
	if h.build.snapshotsChanged {
		named = append(named, propSnapshotsChanged)
	}
	if h.build.resume {
		named = append(named, "receive_resume_token")
	}
	if h.build.raw {
		named = append(named, "encryption", "encryptionroot", "keystatus", PropKeyLocation, PropKeyFormat, "prevsnap", propObjset)
	}
	switch {
	case h.user != nil:
		return []string{strings.Join(append(named, h.user...), ",")}
	case h.build.guidInAll:
		return []string{"all"}
	}
	return []string{strings.Join(named[:3], ","), "all"}
}

// mountOptions are the properties that take effect by a remount (zfs_is_namespace_prop).
var mountOptions = []string{"atime", "relatime", "devices", "exec", "setuid", PropReadOnly, "xattr", "nbmand"}

// mountOptionsLast orders name=value arguments for OpenZFS before 2.1.13, which remounts only if the last one needs that.
func mountOptionsLast(options []string) []string {
	var others, last []string
	for _, option := range options {
		if name, _, _ := strings.Cut(option, "="); slices.Contains(mountOptions, name) {
			last = append(last, option)
		} else {
			others = append(others, option)
		}
	}
	return append(others, last...)
}

// Set sets local property values: in one transaction if the version supports that, otherwise one by
// one: native properties first, and readonly=off last.
func (h *Host) Set(ctx context.Context, name string, props map[string]string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "set", &err)()
	if err := h.allow(ctx, "set", name); err != nil {
		return err
	}
	options, err := h.options("set", name, props)
	if err != nil || len(options) == 0 {
		return err
	}
	if h.build.multiSet {
		_, err := h.run(ctx, "set", name, slices.Concat([]string{"set"}, mountOptionsLast(options), []string{name})...)
		return h.ignoreRemountError(ctx, name, props, err)
	}
	if i := slices.Index(options, PropReadOnly+"=off"); i >= 0 {
		options = append(slices.Delete(options, i, i+1), PropReadOnly+"=off")
	}
	for _, o := range options {
		if ctx.Err() == nil {
			ctx = context.WithoutCancel(ctx) // a cancelled command may have set its property, and the rest would be skipped
		}
		var hidden []mount
		if o == PropCanMount+"=on" && h.isFuse() && h.launcher == nil { // zfs-fuse remounts the datasets that it sees mounted; OpenZFS does not
			hidden = fuseMountsBelow(name)
		}
		err := withoutMounts(hidden, func() error {
			_, err := h.run(ctx, "set", name, "set", o, name)
			return err
		})
		if err != nil {
			return err
		}
	}
	if value, ok := props[PropReadOnly]; ok && h.isFuse() {
		return h.applyReadOnly(ctx, name, value == "on")
	}
	return nil
}

// ignoreRemountError filters the error of zfs set. A filesystem with files open for writing cannot be
// remounted read-only, yet readonly=on takes effect. If err is such a remount failure,
// ignoreRemountError reads the properties back and returns nil if they were set.
func (h *Host) ignoreRemountError(ctx context.Context, name string, props map[string]string, err error) error {
	var e *Error
	if !errors.As(err, &e) || !strings.Contains(e.Text, "property may be set") {
		return err
	}
	got, getErr := h.Get(ctx, name, slices.Collect(maps.Keys(props))...)
	if getErr != nil {
		return getErr
	}
	for k, v := range props {
		// A mounted filesystem shows the value of its mount option, with the source "temporary".
		if got[k].Value != v && got[k].Source != SourceTemporary {
			return &Error{Op: "set", Object: name, Class: ErrBusy, Text: e.Text, Next: "unmount it first"}
		}
	}
	return nil
}

// Inherit removes a local value.
func (h *Host) Inherit(ctx context.Context, name, prop string) error {
	if err := h.allow(ctx, "inherit", name); err != nil {
		return err
	}
	if err := h.checkPropertyName("inherit", name, prop); err != nil {
		return err
	}
	_, err := h.run(ctx, "inherit", name, "inherit", prop, name)
	if err == nil && prop == PropReadOnly && h.isFuse() {
		return h.mountAnew(ctx, name)
	}
	return err
}

// checkPropertyName validates the name of a native or user property.
func (h *Host) checkPropertyName(op, object, prop string) error {
	if !isProperty(prop) || prop[0] == '-' || len(prop) > 256 || prop == "all" {
		return &Error{Op: op, Object: object, Class: ErrInvalid, Text: fmt.Sprintf("property name %.300q", prop)}
	}
	return nil
}

// Get returns the effective values and sources of properties. An unset user property has the value "-"
// and the source "-".
func (h *Host) Get(ctx context.Context, name string, props ...string) (map[string]Property, error) {
	if err := h.allow(ctx, "get", name); err != nil {
		return nil, err
	}
	for _, p := range props {
		if err := h.checkPropertyName("get", name, p); err != nil {
			return nil, err
		}
	}
	if len(props) == 0 {
		return map[string]Property{}, nil
	}
	records, err := h.read(ctx, name, strings.Join(slices.Sorted(slices.Values(props)), ","), false)
	if err != nil {
		return nil, err
	}
	got := make(map[string]Property, len(records))
	for _, r := range records {
		got[r.property] = Property{r.value, r.source}
	}
	return got, nil
}

// Destroy removes a filesystem that has no snapshots and no children.
func (h *Host) Destroy(ctx context.Context, name string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "destroy", &err)()
	if err := h.allow(ctx, "destroy", name); err != nil {
		return err
	}
	if !strings.Contains(name, "/") {
		return &Error{Op: "destroy", Object: name, Class: ErrInvalid, Text: "a pool's own filesystem stays"}
	}
	if h.isFuse() {
		return h.destroyUnmounted(ctx, name)
	}
	_, err = h.run(ctx, "destroy", name, "destroy", name)
	return err
}

// Rename moves a filesystem and its children within its pool. Mounted filesystems are remounted at
// their new location.
func (h *Host) Rename(ctx context.Context, from, to string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "rename", &err)()
	if err := errors.Join(h.allow(ctx, "rename", from), h.allow(ctx, "rename", to)); err != nil {
		return err
	}
	if h.isFuse() {
		return h.renameUnmounted(ctx, from, to)
	}
	_, err = h.run(ctx, "rename", from, "rename", from, to)
	return err
}
