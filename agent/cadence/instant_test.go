package cadence

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/naming"
	"tarn/internal/asof"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

func TestIdleTreeGetsARoundForEachShape(t *testing.T) {
	rig(t, 2, func(c *Cadence, fs *memzfs.Host, names []string) {
		root, member := track(names[0], time.Second), track(names[1], time.Second)
		root.Group, root.OneInstant, member.Group, member.OneInstant, member.Member = "g", true, "g", true, "m"
		root.Share, member.Share = "root", "member"
		round := func(want asof.Shape) uint64 {
			<-time.After(5 * time.Second) // the clock of the bubble
			_, versions, _ := fs.Peek(root.Dataset)
			id := naming.Round(zfs.History(versions).Newest().Name, root.Share)
			if naming.ShapeOf(id) != want.Digest() {
				t.Errorf("round %d is not of %v", id, want)
			}
			return id
		}
		c.Set(root)
		c.Set(member)
		whole := asof.Shape{"root": "", "member": "m"}
		if first := round(whole); round(whole) != first {
			t.Error("an unchanged tree gets new rounds")
		}
		member.Member = "renamed"
		c.Set(member)
		round(asof.Shape{"root": "", "member": "renamed"})
		c.Remove(member.Replica)
		round(asof.Shape{"root": ""})
	})
}

func TestOnlyChangedMembersGetSnapshotsOfAnInstant(t *testing.T) {
	for name, c := range map[string]struct {
		whole bool
		// before are the members that are written just before each call, and want those that it takes.
		before, want []string
	}{
		"one is written":      {want: []string{"b"}},
		"a miss":              {before: []string{"c"}, want: []string{"b", "bc"}},
		"two misses":          {before: []string{"c", "d"}, want: []string{"b", "bc", "abcd"}},
		"a copy runs 0.9":     {whole: true, want: []string{"abcd"}},
		"the same one, again": {before: []string{"b"}, want: []string{"b"}},
	} {
		t.Run(name, func(t *testing.T) {
			rig(t, 4, func(cadence *Cadence, fs *memzfs.Host, names []string) {
				for i, name := range names {
					member := track(name, time.Minute)
					member.Group, member.OneInstant, member.WholeRounds = "g", true, c.whole
					member.Share, member.Member = "share"+name[len(name)-1:], strings.Repeat("m", i)
					cadence.Set(member)
				}
				synctest.Wait()
				engine := &watchedEngine{Engine: fs, before: func(call int) {
					if call < len(c.before) && fs.Write(testRoot+"/"+c.before[call], "late", true) != nil {
						t.Error("cannot write")
					}
				}}
				cadence.batch.Lock()
				cadence.cfg.Engine = engine
				cadence.batch.Unlock()
				if err := fs.Write(names[1], "x", true); err != nil {
					t.Fatal(err)
				}
				<-time.After(5 * time.Minute) // the clock of the bubble
				synctest.Wait()
				if !slices.Equal(engine.calls, c.want) {
					t.Errorf("the calls take %q, want %q", engine.calls, c.want)
				}
				for _, e := range cadence.all {
					if !e.proven {
						t.Errorf("%s is not of the instant", e.Dataset)
					}
				}
			})
		})
	}
}

// watchedEngine records the last letters of the datasets in each call of Snapshot.
type watchedEngine struct {
	Engine
	before func(call int)
	calls  []string
}

func (e *watchedEngine) Snapshot(ctx context.Context, names ...string) error {
	e.before(len(e.calls))
	var letters string
	for _, name := range slices.Sorted(slices.Values(names)) {
		letters += name[len(testRoot)+1:][:1]
	}
	e.calls = append(e.calls, letters)
	return e.Engine.Snapshot(ctx, names...)
}
