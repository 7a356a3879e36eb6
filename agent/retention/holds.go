package retention

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tarn/zfs"
)

// holds are those on one snapshot, which had so many references then.
type holds struct {
	refs int
	list []zfs.Hold
}

// HoldsOn lists the holds on one snapshot. Where the storage cannot list them there are
// none to be seen; Version.UserRefs still counts them.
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

// tags lists the holds on snapshots, and which of them are older than a peer may be away.
// Their age is by the calendar, since it has to outlive this process; a calendar that is
// wrong makes a bookmark too early or too late, no more.
func (p *Pruner) tags(ctx context.Context, versions zfs.History) (tags map[string][]string, late map[release]bool, err error) {
	next, err := listHolds(ctx, p.cfg.Engine, versions, p.holds)
	if err != nil {
		return nil, nil, err
	}
	p.holds = next
	tags, late = p.byName(versions, next)
	return tags, late, nil
}

// listHolds lists the holds on all snapshots, but for those that are known by as many.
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
