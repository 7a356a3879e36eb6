package inplace

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"tarn/agent/naming"
	"tarn/zfs"
)

// The agent may not set the properties that steer other programs of its host. Root sets them in these tasks.

// carried are the native properties that belong to a dataset on its host, besides those that tarn controls.
var carried = []string{"filesystem_limit", "snapshot_limit", "dedup", "special_small_blocks"}

func isCarried(name string, p zfs.Property) bool {
	if !zfs.IsUserProperty(name) {
		return isOwn(p) && slices.Contains(carried, name) && !slices.Contains([]string{"0", "none"}, p.Value)
	}
	return isOwn(p) && zfs.ClassOf(name) == zfs.ClassLocal && name != zfs.PropSystemdIgnore && (name == naming.Exclude || !strings.HasPrefix(name, naming.MarkPrefix))
}

func isOwn(p zfs.Property) bool { return p.Source == zfs.SourceLocal || p.Source == zfs.SourceReceived }

// carry implements Carry. The divergent copy loses the user properties, so that no other tool takes it for the live
// dataset.
func (s *Store) carry(ctx context.Context, replica, aside string) error {
	if err := s.checkAside(replica, aside); err != nil {
		return err
	}
	e, to := s.cfg.Engine, cmp.Or(s.records()[replica].Dataset, path.Join(path.Dir(path.Dir(aside)), replica))
	all, err := e.AllProperties(ctx, aside, false)
	own := all[aside]
	for _, name := range slices.Sorted(maps.Keys(own)) {
		if !isCarried(name, own[name]) {
			continue
		}
		failed := e.Set(ctx, to, map[string]string{name: own[name].Value})
		if failed == nil && zfs.IsUserProperty(name) {
			failed = e.Inherit(ctx, aside, name)
		}
		err = errors.Join(err, failed)
	}
	return err
}

// furnish implements Furnish. It leaves a dataset alone that tarn has not created for the tree.
func (s *Store) furnish(ctx context.Context, p Place) error {
	want, err := url.ParseQuery(p.Properties)
	if err != nil || len(s.fellowsThat(p, func(r Record) bool { return isBelow(r.Dataset, p.Dataset) })) == 0 {
		return err
	}
	all, err := s.cfg.Engine.AllProperties(ctx, p.Dataset, false)
	own, set := all[p.Dataset], map[string]string{}
	if own[naming.MarkContainer].Source != zfs.SourceLocal || own[zfs.PropCanMount].Value != "off" {
		return err
	}
	if slices.ContainsFunc(zfs.Mounts(), func(m zfs.Mounted) bool { return within(m.Dataset, p.Dataset) }) {
		return refusef("datasets below %s are mounted", p.Dataset)
	}
	if only, err := s.holdsOnlyTree(ctx, p); !only {
		return err
	}
	for name, have := range own {
		if have.Source == zfs.SourceLocal && !want.Has(name) && zfs.Travels(name, have.Value) {
			err = errors.Join(err, s.cfg.Engine.Inherit(ctx, p.Dataset, name))
		}
	}
	for name := range want {
		if have, known := own[name]; (known || zfs.IsUserProperty(name)) && have.Value != want.Get(name) && zfs.Travels(name, want.Get(name)) {
			set[name] = want.Get(name)
		}
	}
	if p.Path != own[zfs.PropMountpoint].Value && s.mayLieAt(p) {
		set[zfs.PropMountpoint] = p.Path
	}
	for name, value := range set { // one by one, since this ZFS may lack some value
		err = errors.Join(err, s.cfg.Engine.Set(ctx, p.Dataset, map[string]string{name: value}))
	}
	return err
}

// holdsOnlyTree reports whether all datasets below a placeholder are the tree's, or were handed over with it. Others must
// not inherit from the agent.
func (s *Store) holdsOnlyTree(ctx context.Context, p Place) (bool, error) {
	list, err := s.cfg.Engine.Datasets(ctx, p.Dataset)
	foreign := func(d zfs.Dataset) bool {
		r, _ := s.Of(d.Name)
		return !p.isFellow(r) && d.Local(naming.MarkContainer) == ""
	}
	return err == nil && (!s.cfg.Unprivileged || Handed(s.cfg.Dir, p.Dataset, true) || !slices.ContainsFunc(list, foreign)), err
}

// mayLieAt reports whether a placeholder may get the mountpoint of p, which the datasets below it inherit.
func (s *Store) mayLieAt(p Place) bool {
	allowed, _ := load[string](filepath.Join(s.cfg.Dir, allowedFile)) // an unreadable record allows nothing
	switch consent := handed(allowed, p.Dataset); {
	case s.cfg.NoPaths || !isClean(p.Path):
		return !s.cfg.NoPaths && p.Path == "none"
	case len(s.enclosing(p, p.Path)) > 0:
		return true
	case s.overlap(p, p.Path) != "" || slices.ContainsFunc(zfs.Mounts(), func(m zfs.Mounted) bool { return m.Dir == p.Path }):
		return false
	default:
		return consent != "" && within(p.Path, consent) || !s.cfg.Unprivileged && !IsSystemPath(p.Path)
	}
}

// deferMount implements Defer. At boot zfs mount -a could not create the dataset's directory in the sealed one.
func (s *Store) deferMount(ctx context.Context, p Place) error {
	_, claimed := s.Of(p.Dataset)
	if claimed || !s.hasOuterFellow(p) {
		return nil
	}
	list, err := s.cfg.Engine.Datasets(ctx, p.Dataset)
	if err != nil || len(list) == 0 || list[0].CanMount != "on" || len(s.enclosing(p, list[0].Mountpoint)) == 0 {
		return err
	}
	if err := s.cfg.Engine.Set(ctx, p.Dataset, map[string]string{naming.MarkDeferred: "on"}); err != nil {
		return err
	}
	return s.cfg.Engine.Set(ctx, p.Dataset, map[string]string{zfs.PropCanMount: "noauto"})
}

// unmountExcluded implements UnmountExcluded. It tries only once, since clients can enter the dataset during an attempt.
func (s *Store) unmountExcluded(ctx context.Context, p Place) error {
	if _, claimed := s.Of(p.Dataset); claimed || !s.hasOuterFellow(p) {
		return nil
	}
	list, err := s.cfg.Engine.Datasets(ctx, p.Dataset)
	isReplica := func(d zfs.Dataset) bool { return d.Local(naming.MarkReplica) != "" } // it is not given back yet
	if err != nil || len(list) == 0 || list[0].Local(naming.Exclude) != naming.ExcludeAndUnmount || slices.ContainsFunc(list, isReplica) {
		return err
	}
	return errors.Join(s.unmountInner(ctx, list...), s.cfg.Engine.Set(ctx, p.Dataset, map[string]string{naming.Exclude: "on"}))
}

// unmountInner unmounts list[0], which lies in a member, and the rest of the list as far as that lies in it. A member's
// worker ends its own export.
func (s *Store) unmountInner(ctx context.Context, list ...zfs.Dataset) error {
	top := list[0]
	unmount := func() (err error) {
		for _, d := range slices.Backward(list) {
			if err == nil && d.Mounted && within(d.Mountpoint, top.Mountpoint) {
				err = s.cfg.Engine.Unmount(ctx, d.Name, false)
			}
		}
		return err
	}
	if isMember := top.CanMount != "on" && top.Local(naming.MarkReplica) != ""; isMember || !top.Mounted || s.cfg.Unexported == nil {
		return unmount()
	}
	return s.cfg.Unexported(ctx, top.Mountpoint, unmount)
}

func isDeferred(d zfs.Dataset) bool {
	return d.Local(naming.MarkDeferred) != "" && (d.Local(naming.MarkReplica) == "" || d.Local(naming.MarkSource) != "") && d.CanMount != "off"
}

// EndDeferrals undoes Defer for those of the datasets that are not replicas.
func EndDeferrals(ctx context.Context, e Engine, all []zfs.Dataset) (err error) {
	for _, d := range all {
		if !isDeferred(d) {
			continue
		}
		failed := e.Set(ctx, d.Name, map[string]string{zfs.PropCanMount: "on"})
		if failed == nil {
			failed = e.Inherit(ctx, d.Name, naming.MarkDeferred)
		}
		err = errors.Join(err, failed)
	}
	return err
}
