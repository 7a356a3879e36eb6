package cadence

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/stream"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

const testPool, testRoot = "tank", "tank/tarn"

// rig runs a cadence over n datasets in virtual time.
func rig(t *testing.T, n int, body func(c *Cadence, fs *memzfs.Host, names []string)) {
	synctest.Test(t, func(t *testing.T) {
		fs := memzfs.New(1, testPool)
		c, err := New(Config{Engine: fs, Inventory: inventory.New(fs, testRoot), Board: stream.NewBoard(), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for i := range n {
			name := testRoot + "/" + string(rune('a'+i))
			if err := fs.Create(t.Context(), name, nil, true); err != nil {
				t.Fatal(err)
			}
			names = append(names, name)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- c.Run(ctx) }()
		body(c, fs, names)
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("run ended with %v", err)
		}
	})
}

func track(name string, every time.Duration, wanted ...string) Tracked {
	tracked := Tracked{Share: "12345678", Replica: name, Dataset: name, Epoch: 1, Every: every, Peers: []string{"p"}, Notify: func() {}}
	for _, snapshot := range wanted {
		tracked.Wanted = append(tracked.Wanted, Wanted{Name: snapshot})
	}
	return tracked
}

func TestTakesAllDueInOneCall(t *testing.T) {
	rig(t, 10, func(c *Cadence, fs *memzfs.Host, names []string) {
		for _, n := range names {
			c.Set(track(n, time.Second))
		}
		synctest.Wait()
		calls := map[string]int{}
		var taken []string
		fs.SetHooks(func(_ int, op, object string) error {
			calls[op]++
			if op == "snapshot" {
				taken = append(taken, object)
			}
			return nil
		}, nil)
		for _, n := range names[:9] {
			if err := fs.Write(n, "x", true); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if calls["snapshot"] != 1 || len(taken) != 1 {
			t.Errorf("snapshot calls: %v", taken)
		}
		// One listing of datasets, which names their newest snapshots; the new ones are read back by name.
		if calls["list"] != 1 || calls["get"] != 1 {
			t.Errorf("%v for 10 datasets, want 1 list and 1 get", calls)
		}
		tr, _ := c.Tracking(names[9])
		if _, list, _ := fs.Peek(names[9]); len(list) != 1 || tr.Dirty != 0 || time.Since(tr.AsOf) > time.Second {
			t.Errorf("idle dataset: %v, %+v", list, tr)
		}
	})
}

func TestKeepsToTheCalendar(t *testing.T) {
	rig(t, 1, func(c *Cadence, fs *memzfs.Host, names []string) {
		time.Sleep(300 * time.Millisecond)
		c.Set(track(names[0], 2*time.Second))
		synctest.Wait()
		for range 5 {
			if err := fs.Write(names[0], "x", true); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			synctest.Wait()
		}
		_, list, _ := fs.Peek(names[0])
		if len(list) != 6 {
			t.Fatalf("%d snapshots", len(list))
		}
		for _, v := range list[1:] {
			if !v.Creation.Equal(v.Creation.Truncate(2 * time.Second)) {
				t.Errorf("taken off the calendar: %v", v.Creation)
			}
		}
	})
}

func TestTakesWantedSnapshotsAtOnce(t *testing.T) {
	rig(t, 2, func(c *Cadence, fs *memzfs.Host, names []string) {
		c.Set(track(names[0], time.Hour))
		alone := track(names[1], time.Hour, naming.UserPrefix+"1", naming.UserPrefix+"2")
		alone.Peers = nil
		c.Set(alone)
		synctest.Wait()
		_, list, _ := fs.Peek(names[1])
		var got []string
		for _, v := range list {
			got = append(got, v.Name)
		}
		if !slices.Equal(got, []string{naming.UserPrefix + "1", naming.UserPrefix + "2"}) {
			t.Errorf("a share without replicas has %v", got)
		}
	})
}

func TestOneBadDatasetStopsNobody(t *testing.T) {
	rig(t, 3, func(c *Cadence, fs *memzfs.Host, names []string) {
		bad := &zfs.Error{Op: "snapshot", Object: names[1], Class: zfs.ErrNoSpace}
		fs.SetHooks(func(_ int, op, object string) error {
			if op == "snapshot" && (len(object) > 60 || object[:len(names[1])] == names[1]) {
				return bad
			}
			return nil
		}, nil)
		for _, n := range names {
			c.Set(track(n, time.Second))
		}
		synctest.Wait()
		for i, n := range names {
			_, list, _ := fs.Peek(n)
			tr, _ := c.Tracking(n)
			if i == 1 && (len(list) != 0 || !errors.Is(tr.Err, zfs.ErrNoSpace)) || i != 1 && (len(list) != 1 || tr.Err != nil) {
				t.Errorf("%s: %d snapshots, %v", n, len(list), tr.Err)
			}
		}
	})
}

// TestForeignSnapshotGetsOneOfOurs: another tool's snapshot makes the data look clean, and the tool
// may destroy it at any time.
func TestForeignSnapshotGetsOneOfOurs(t *testing.T) {
	rig(t, 1, func(c *Cadence, fs *memzfs.Host, names []string) {
		c.Set(track(names[0], time.Second))
		synctest.Wait()
		before, _ := c.Tracking(names[0])
		if err := errors.Join(fs.Write(names[0], "x", true), fs.Snapshot(t.Context(), names[0]+"@operators")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		after, _ := c.Tracking(names[0])
		if after.Head.GUID == before.Head.GUID || !naming.IsReplication(after.Head.Name) || after.Taken != before.Taken+1 {
			t.Errorf("head is %+v", after.Head)
		}
	})
}

func TestWrittenBytesShowBetweenSnapshots(t *testing.T) {
	t.Run("one listing", func(t *testing.T) { writtenBytesShow(t, false) })
	t.Run("a call each", func(t *testing.T) { writtenBytesShow(t, true) })
}

func writtenBytesShow(t *testing.T, cheap bool) {
	e := &lateEngine{}
	c, err := New(Config{Engine: e, Inventory: inventory.New(e, testRoot), Board: stream.NewBoard(), Logger: slog.New(slog.DiscardHandler), Sync: e.sync, CheapCalls: cheap})
	if err != nil {
		t.Fatal(err)
	}
	c.Set(Tracked{Share: "s", Replica: "r", Dataset: testRoot + "/r", Epoch: 1, Every: time.Hour, Peers: []string{"p"}, Notify: func() {}})
	if err := c.tick(t.Context()); err != nil {
		t.Fatal(err)
	}
	look := func(what string, dirty int64, idle bool) {
		t.Helper()
		c.restUntil = time.Time{}
		if err := c.watch(t.Context()); err != nil {
			t.Fatal(err)
		}
		if seen, _ := c.Tracking("r"); seen.Dirty != dirty || seen.Idle != idle || len(e.snaps) != 1 {
			t.Errorf("%s: %d bytes written, idle %t, %d snapshots; want %d, %t, 1", what, seen.Dirty, seen.Idle, len(e.snaps), dirty, idle)
		}
	}
	look("nobody writes", 0, true)
	e.write()
	if err := e.sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	look("written", 4096, false)
}

// TestShorterIntervalAsksAgainWhetherIdle: a promotion goes by that answer.
func TestShorterIntervalAsksAgainWhetherIdle(t *testing.T) {
	e, told := &lateEngine{}, 0
	c, err := New(Config{Engine: e, Inventory: inventory.New(e, testRoot), Board: stream.NewBoard(), Logger: slog.New(slog.DiscardHandler), Sync: e.sync})
	if err != nil {
		t.Fatal(err)
	}
	idleAt := func(every time.Duration) (before, after bool) {
		t.Helper()
		c.Set(Tracked{Share: "s", Replica: "r", Dataset: testRoot + "/r", Epoch: 1, Every: every, Peers: []string{"p"}, Notify: func() { told++ }})
		was, _ := c.Tracking("r")
		c.quiet, told = true, 0
		if err := c.tick(t.Context()); err != nil {
			t.Fatal(err)
		}
		is, _ := c.Tracking("r")
		return was.Idle, is.Idle
	}
	idleAt(time.Hour) // takes the first snapshot
	idleAt(2 * time.Hour)
	if before, after := idleAt(time.Minute); before || !after || told == 0 {
		t.Errorf("idle before the look %t, after it %t, told %d times", before, after, told)
	}
	e.write()
	if before, after := idleAt(time.Second); before || after {
		t.Errorf("written, and idle before the look %t, after it %t", before, after)
	}
}
