package memzfs

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/zfs"
)

// Host is a set of pools. Safe for concurrent use.
type Host struct {
	mu    sync.Mutex
	all   map[string]*dataset
	txg   uint64
	guid  uint64
	calls int
	// limits has the number of snapshots that fit into a pool, if that is limited.
	limits map[string]int
	// spoils is set by SpoilNextReceive, and endless by SetDigestsEndless.
	spoils, endless bool
	// Before, if set, is called before every operation, without the mutex held. If it returns an
	// error, the operation fails with it. After is called in the same way once the operation has taken
	// effect.
	Before func(call int, op, object string) error
	After  func(call int, op, object string) error
	// Busy marks datasets as in use. Unmount then fails, even for an unmounted dataset, unless it is
	// forced, which clears the mark.
	Busy map[string]bool
	// Rooted counts the successful calls of SetRoot.
	Rooted int
}

type dataset struct {
	name    string
	guid    zfs.GUID
	txg     uint64
	created time.Time
	props   map[string]string
	mounted bool
	origin  *snapshot
	data    []byte
	file    bystander
	resized bool // recordsize has changed since the last write
	written int64
	snaps   []*snapshot
	marks   []zfs.Version
	partial *partial
	secret  *secret // nil: not encrypted
	split   bool    // received from a stream without large blocks
}

type snapshot struct {
	of       *dataset
	name     string
	guid     zfs.GUID
	txg      uint64
	creation time.Time
	data     []byte
	file     bystander
	holds    map[string]time.Time
}

// New returns a host with the named pools. Give each host of a test a different seed, so that their
// GUIDs do not collide.
func New(seed uint64, pools ...string) *Host {
	h := &Host{all: map[string]*dataset{}, guid: seed << 32, limits: map[string]int{}, Busy: map[string]bool{}}
	for _, p := range pools {
		h.all[p] = h.newDataset(p, nil)
	}
	return h
}

func (h *Host) newDataset(name string, props map[string]string) *dataset {
	h.txg++
	h.guid++
	d := &dataset{name: name, guid: zfs.GUID(h.guid), txg: h.txg, created: time.Now(), props: maps.Clone(props)}
	if d.props == nil {
		d.props = map[string]string{}
	}
	return d
}

func fail(op, object string, class error) error {
	return &zfs.Error{Op: op, Object: object, Class: class}
}

type withoutHooks struct{}

// WithoutHooks returns the context for the commands of another program, for which the Before hook does not run.
func WithoutHooks(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutHooks{}, true)
}

// enter counts an operation and runs the Before hook. If it returns nil, the mutex is held.
func (h *Host) enter(ctx context.Context, op, object string) error {
	h.mu.Lock()
	if ctx.Value(withoutHooks{}) != nil {
		return nil
	}
	h.calls++
	call, before := h.calls, h.Before
	h.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	if before != nil {
		if err := before(call, op, object); err != nil {
			return err
		}
	}
	h.mu.Lock()
	return nil
}

// leave releases the mutex and, after a success, runs the After hook. An error from the hook simulates
// a process that died before it saw the result.
func (h *Host) leave(op, object string, err error) error {
	call, after := h.calls, h.After
	h.mu.Unlock()
	if err == nil && after != nil {
		return after(call, op, object)
	}
	return err
}

// do runs f as one operation: with the mutex held, between the hooks.
func (h *Host) do(ctx context.Context, op, object string, f func() error) error {
	if err := h.enter(ctx, op, object); err != nil {
		return err
	}
	err := f()
	return h.leave(op, object, err)
}

func (h *Host) get(op, name string) (*dataset, error) {
	d, ok := h.all[name]
	if !ok {
		return nil, fail(op, name, zfs.ErrNotExist)
	}
	return d, nil
}

// snapshotNamed finds "dataset@name".
func (h *Host) snapshotNamed(op, full string) (*snapshot, error) {
	ds, name, err := zfs.ValidateSnapshot(full)
	if err != nil {
		return nil, err
	}
	d, err := h.get(op, ds)
	if err != nil {
		return nil, err
	}
	for _, s := range d.snaps {
		if s.name == name {
			return s, nil
		}
	}
	return nil, fail(op, full, zfs.ErrNotExist)
}

func (h *Host) show(d *dataset) zfs.Dataset {
	out := zfs.Dataset{
		Name: d.name, GUID: d.guid, CreateTXG: d.txg, Mounted: d.mounted, Mountpoint: h.mountpoint(d),
		ReadOnly: h.readOnly(d), Used: int64(len(d.data)), Referenced: int64(len(d.data)),
		Written: d.written, User: map[string]zfs.Property{},
	}
	var limited bool
	if out.Available, limited = h.available(d.name); limited {
		out.SnapshotsUsed = int64(len(d.snaps)) * SnapshotSize
	}
	if out.CanMount = d.props[zfs.PropCanMount]; out.CanMount == "" {
		out.CanMount = "on"
	}
	if h.property(d, zfs.PropOverlay).Value == "off" {
		out.Bars = []string{zfs.PropOverlay}
	}
	if n := len(d.snaps); n > 0 {
		out.Newest = d.snaps[n-1].name
	}
	if d.origin != nil {
		out.Origin = d.origin.of.name + "@" + d.origin.name
	}
	if d.partial != nil {
		out.ResumeToken = d.partial.token()
	}
	if q := d.props[zfs.PropQuota]; q != "" && q != "none" {
		_, _ = fmt.Sscan(q, &out.Quota)
	}
	if q := d.props[zfs.PropRefQuota]; q != "" && q != "none" {
		_, _ = fmt.Sscan(q, &out.RefQuota)
	}
	_, _ = fmt.Sscan(d.props[zfs.PropReservation], &out.Reservation)
	_, _ = fmt.Sscan(d.props[zfs.PropRefReservation], &out.RefReservation)
	d.showKey(&out)
	for k, p := range h.properties(d) {
		if strings.Contains(k, ":") {
			out.User[k] = p
		}
	}
	return out
}

// Create makes a filesystem. Like zfs.Host, it mounts it if props say canmount=on, and otherwise defaults to noauto.
func (h *Host) Create(ctx context.Context, name string, props map[string]string, parents bool) error {
	return h.do(ctx, "create", name, func() error {
		if _, ok := h.all[name]; ok {
			return fail("create", name, zfs.ErrExists)
		}
		for p := parentOf(name); h.all[p] == nil; p = parentOf(p) {
			if !parents || p == "" {
				return fail("create", name, zfs.ErrNotExist)
			}
			h.all[p] = h.newDataset(p, map[string]string{zfs.PropCanMount: "off"})
		}
		d := h.newDataset(name, props)
		if err := d.encrypt(props); err != nil {
			return err
		}
		h.insert(d)
		return nil
	})
}

// insert adds a filesystem that was created or cloned.
func (h *Host) insert(d *dataset) {
	h.all[d.name] = d
	if d.props[zfs.PropCanMount] == "" {
		d.props[zfs.PropCanMount] = "noauto"
	}
	d.mounted = h.mountsByItself(d)
}

// Dataset returns the state of one filesystem.
func (h *Host) Dataset(ctx context.Context, name string) (out zfs.Dataset, err error) {
	err = h.do(ctx, "get", name, func() error {
		d, err := h.get("get", name)
		if err == nil {
			out = h.show(d)
		}
		return err
	})
	return out, err
}

// Datasets returns root and all filesystems below it, sorted by name.
func (h *Host) Datasets(ctx context.Context, root string) (out []zfs.Dataset, err error) {
	err = h.do(ctx, "list", root, func() error {
		if _, err := h.get("list", root); err != nil {
			return err
		}
		for _, d := range h.tree(root) {
			out = append(out, h.show(d))
		}
		return nil
	})
	return out, err
}

// Destroy removes an unmounted filesystem that has no snapshots or children.
func (h *Host) Destroy(ctx context.Context, name string) error {
	return h.do(ctx, "destroy", name, func() error {
		d, err := h.get("destroy", name)
		if err != nil {
			return err
		}
		if d.mounted {
			return fail("destroy", name, zfs.ErrBusy)
		}
		if len(d.snaps) > 0 || len(h.tree(name)) > 1 {
			return fail("destroy", name, zfs.ErrHasSnapshots)
		}
		delete(h.all, name)
		return nil
	})
}

// SetRoot increments Rooted if the filesystem is mounted and writable. It has no other effect.
func (h *Host) SetRoot(ctx context.Context, name string, _ zfs.RootDir) error {
	return h.do(ctx, "set root directory", name, func() error {
		d, err := h.get("set root directory", name)
		switch {
		case err != nil:
			return err
		case !d.mounted:
			return fail("set root directory", name, zfs.ErrNotMounted)
		case h.readOnly(d):
			return fail("set root directory", name, zfs.ErrReadOnly)
		}
		h.Rooted++
		return nil
	})
}

// Write appends text to a filesystem like a client, and fails unless it is mounted and writable. With
// root set it skips both checks.
func (h *Host) Write(name, text string, root bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	d, err := h.get("write", name)
	if err != nil {
		return err
	}
	if !d.mounted && !root {
		return fail("write", name, zfs.ErrNotMounted)
	}
	if h.readOnly(d) && !root {
		return fail("write", name, zfs.ErrReadOnly)
	}
	lying, err := d.crypt([]byte(text), len(d.data))
	if err != nil {
		return err
	}
	d.data = append(slices.Clone(d.data), lying...)
	d.written += int64(len(text))
	h.overwriteBystander(d)
	return nil
}

// Read returns the decrypted content of a filesystem.
func (h *Host) Read(name string) (string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	d, err := h.get("read", name)
	if err != nil {
		return "", err
	}
	text, err := d.crypt(d.data, 0)
	return string(text), err
}

// Lying returns the content of a filesystem as stored, which is ciphertext if it is encrypted.
func (h *Host) Lying(name string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if d := h.all[name]; d != nil {
		return string(d.data)
	}
	return ""
}

// Calls returns the number of operations attempted so far.
func (h *Host) Calls() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.calls
}

// SetHooks replaces Before and After.
func (h *Host) SetHooks(before, after func(call int, op, object string) error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Before, h.After = before, after
}

// SetBusy sets or clears the Busy mark of a filesystem.
func (h *Host) SetBusy(name string, busy bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Busy[name] = busy
}

// CloseFiles clears all Busy marks.
func (h *Host) CloseFiles() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.Busy)
}

// Peek returns a filesystem and its versions without running the hooks.
func (h *Host) Peek(name string) (zfs.Dataset, []zfs.Version, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	d, ok := h.all[name]
	if !ok {
		return zfs.Dataset{}, nil, false
	}
	return h.show(d), h.versions(d), true
}
