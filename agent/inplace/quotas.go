package inplace

import (
	"context"
	"errors"
	"strings"

	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/zfs"
)

// The quotas of a container follow the active replica as those of a member do. It is no replica, so root changes them.

// container reads the container p.Dataset. ok is false unless its quotas are the tree's. Those of a pool are the host's.
func (s *Store) container(ctx context.Context, p Place) (d zfs.Dataset, ok bool, err error) {
	if !strings.Contains(p.Dataset, "/") || len(s.fellowsThat(p, func(r Record) bool { return r.Kind == "" && isBelow(r.Dataset, p.Dataset) })) == 0 {
		return d, false, nil
	}
	all, err := s.cfg.Engine.AllProperties(ctx, p.Dataset, false)
	own := all[p.Dataset]
	mountable := own[zfs.PropCanMount].Value != "off" && strings.HasPrefix(own[zfs.PropMountpoint].Value, "/")
	if err != nil || mountable || own[naming.MarkReplica].Source == zfs.SourceLocal {
		return d, false, err
	}
	ok, err = s.holdsOnlyTree(ctx, p)
	d = properties.Described(own)
	d.Name = p.Dataset
	return d, ok, err
}

// liftQuotas implements LiftQuotas.
func (s *Store) liftQuotas(ctx context.Context, p Place) error {
	d, ok, err := s.container(ctx, p)
	if !ok {
		return err
	}
	if err := s.markQuotas(ctx, p, d, properties.ParseQuotas(p.Properties)); err != nil || len(properties.InForce(d)) == 0 {
		return err
	}
	return s.cfg.Engine.Set(ctx, p.Dataset, properties.InForce(d).Lifted())
}

// setQuotas implements SetQuotas.
func (s *Store) setQuotas(ctx context.Context, p Place) error {
	d, ok, err := s.container(ctx, p)
	if !ok {
		return err
	}
	waiting := properties.Waiting(d)
	for name, assignment := range waiting.Each() {
		refused := waiting.CheckHistory(ctx, s.cfg.Engine, d, name)
		if refused == nil {
			refused = s.cfg.Engine.Set(ctx, p.Dataset, assignment)
		}
		if err = errors.Join(err, refused); refused == nil {
			delete(waiting, name)
		}
	}
	return errors.Join(err, s.markQuotas(ctx, p, d, waiting))
}

func (s *Store) markQuotas(ctx context.Context, p Place, d zfs.Dataset, q properties.Quotas) error {
	switch q.String() {
	case properties.Marked(d):
		return nil
	case properties.NoQuotas:
		return s.cfg.Engine.Inherit(ctx, p.Dataset, properties.QuotaMark)
	}
	return s.cfg.Engine.Set(ctx, p.Dataset, map[string]string{properties.QuotaMark: q.String()})
}
