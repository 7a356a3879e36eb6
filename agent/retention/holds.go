package retention

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tarn/zfs"
)

// holds caches the holds on one snapshot, with its userrefs at the time of listing.
type holds struct {
	refs int
	list []zfs.Hold
}

// HoldsOn lists the holds on one snapshot. It returns none if the storage cannot list holds;
// Version.UserRefs still counts them.
func HoldsOn(ctx context.Context, engine HoldLister, v zfs.Version) ([]zfs.Hold, error) {
	if v.Kind != zfs.KindSnapshot || v.UserRefs == 0 {
		return nil, nil
	}
	list, err := engine.Holds(ctx, v.FullName())
	if err != nil && !errors.Is(err, zfs.ErrUnsupported) && !errors.Is(err, zfs.ErrNotExist) {
		return nil, fmt.Errorf("list holds: %w", err)
	}
	return list, nil
}

// tags returns the hold tags of each snapshot, and marks the holds older than Config.Away. Ages use
// the wall clock, because holds outlive this process. A wrong clock only makes the conversion to a
// bookmark early or late.
func (p *Pruner) tags(ctx context.Context, versions zfs.History) (tags map[string][]string, late map[release]bool, err error) {
	next, err := listHolds(ctx, p.cfg.Engine, versions, p.holds)
	if err != nil {
		return nil, nil, err
	}
	p.holds = next
	tags, late = p.byName(versions, next)
	return tags, late, nil
}

// listHolds lists the holds on all snapshots. It reuses the entry in known for a snapshot whose number
// of holds is unchanged.
func listHolds(ctx context.Context, engine HoldLister, versions zfs.History, known map[zfs.GUID]holds) (map[zfs.GUID]holds, error) {
	all := map[zfs.GUID]holds{}
	for _, v := range versions {
		if v.Kind != zfs.KindSnapshot || v.UserRefs == 0 {
			continue
		}
		if h := known[v.GUID]; h.refs == v.UserRefs {
			all[v.GUID] = h
			continue
		}
		list, err := HoldsOn(ctx, engine, v)
		if err != nil {
			return nil, err
		}
		all[v.GUID] = holds{refs: v.UserRefs, list: list}
	}
	return all, nil
}

func (p *Pruner) byName(versions zfs.History, all map[zfs.GUID]holds) (tags map[string][]string, late map[release]bool) {
	tags, late = map[string][]string{}, map[release]bool{}
	for _, v := range versions {
		if v.Kind != zfs.KindSnapshot {
			continue
		}
		for _, h := range all[v.GUID].list {
			tags[v.Name] = append(tags[v.Name], h.Tag)
			late[release{tag: h.Tag, name: v.Name}] = time.Since(h.Created) > p.cfg.Away
		}
	}
	return tags, late
}
