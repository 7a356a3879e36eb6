package cadence

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// A copy has a cursor on a snapshot, which then goes.
func TestCursorsOfAReplacedHistoryGo(t *testing.T) {
	for name, c := range map[string]struct {
		ownAfter, foreignAfter, inRound, failsOnce, stays bool
	}{
		"receive -F":                {foreignAfter: true},
		"receive -F during a round": {foreignAfter: true, inRound: true},
		"and its check fails":       {foreignAfter: true, inRound: true, failsOnce: true},
		"destroyed by hand":         {stays: true},
		"pruned beside sanoid":      {ownAfter: true, foreignAfter: true, stays: true},
	} {
		t.Run(name, func(t *testing.T) {
			rig(t, 1, func(cadence *Cadence, fs *memzfs.Host, names []string) {
				ctx, dataset := t.Context(), names[0]
				var err error
				round := func() {
					err = errors.Join(err, fs.Write(dataset, "x", true))
					time.Sleep(time.Second)
					synctest.Wait()
				}
				tracked := track(dataset, time.Second)
				tracked.InPlace = true
				cadence.Set(tracked)
				round()
				seen, _ := cadence.Tracking(dataset)
				cursor := naming.Cursor(seen.Head.GUID, "copy")
				if err = errors.Join(err, fs.Bookmark(ctx, seen.Head.FullName(), dataset+"#"+cursor)); c.ownAfter {
					round()
				}
				otherTool := func() { // it may run on the goroutine of the cadence
					var err error
					if c.foreignAfter {
						err = fs.Snapshot(ctx, dataset+"@other")
					}
					if err = errors.Join(err, fs.DestroySnapshots(ctx, dataset, seen.Head.Name)); err != nil {
						t.Error(err)
					}
				}
				if c.inRound {
					cadence.cfg.Engine = &beforeSnapshot{fs, sync.OnceFunc(otherTool), c.failsOnce}
				} else {
					otherTool()
				}
				if round(); c.failsOnce {
					round()
				}
				versions, unlisted := fs.Versions(ctx, dataset)
				stays := slices.ContainsFunc(versions, func(v zfs.Version) bool { return v.Name == cursor })
				if err = errors.Join(err, unlisted); err != nil || stays != c.stays || !naming.IsReplication(zfs.History(versions).Newest().Name) {
					t.Errorf("want a new head, and that the cursor stays: %t; got %v, %v", c.stays, versions, err)
				}
			})
		})
	}
}

type beforeSnapshot struct {
	Engine
	do func()
	// busy fails the next removal of a bookmark.
	busy bool
}

func (e *beforeSnapshot) DestroyBookmark(ctx context.Context, name string) error {
	if e.busy {
		e.busy = false
		return zfs.ErrBusy
	}
	return e.Engine.DestroyBookmark(ctx, name)
}

func (e *beforeSnapshot) Snapshot(ctx context.Context, names ...string) error {
	e.do()
	return e.Engine.Snapshot(ctx, names...)
}
