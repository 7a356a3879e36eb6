package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

var everyState = &tarnv1.KeepPolicy{Rules: []*tarnv1.KeepRule{{UpTo: durationpb.New(time.Hour), Every: durationpb.New(0)}}}

// change gives the host an edited copy of its assignment.
func (h *testHost) change(edit func(*tarnv1.Assignment)) {
	next := proto.CloneOf(h.want)
	edit(next)
	h.assign(next)
}

// keepOnCopy gives the copy b of a a policy.
func keepOnCopy(a, b *testHost, keep *tarnv1.KeepPolicy) {
	a.change(func(as *tarnv1.Assignment) { as.Peers[0].Keep = keep })
	b.change(func(as *tarnv1.Assignment) { as.Keep = keep })
}

// states writes n times, and returns the snapshot of each state.
func (h *testHost) states(n int) (guids []zfs.GUID) {
	h.c.t.Helper()
	for i := range n {
		before := h.head()
		h.write(fmt.Sprintf("state %d\n", i))
		h.c.until("a snapshot", func() bool { return h.head() != before })
		guids = append(guids, zfs.GUID(h.head()))
	}
	return guids
}

func (h *testHost) holds(guid zfs.GUID) bool {
	_, ok := zfs.History(h.snapshots(h.dataset())).Find(guid)
	return ok
}

func (h *testHost) lacks(guid zfs.GUID) bool { return !h.holds(guid) }

// The source keeps less than its copy. It still sends every state that the copy missed, and then lets them go.
func TestAbsentCopyGetsItsPast(t *testing.T)      { everywhere(t, absentCopyGetsItsPast) }
func TestAbsentCopyGetsItsPastOnZFS(t *testing.T) { onReal(t, absentCopyGetsItsPast) }

func absentCopyGetsItsPast(t *testing.T, on maker) {
	c, a, b := pairOn(t, on)
	keepOnCopy(a, b, everyState)
	c.until("in sync", inSync(a, b))
	b.kill()
	missed := a.states(7)
	b.start()
	c.until("in sync again", inSync(a, b))
	if i := slices.IndexFunc(missed, b.lacks); i >= 0 {
		testenv.Broken(t, "the copy lacks state %d", i)
		t.FailNow()
	}
	a.change(func(as *tarnv1.Assignment) { as.Peers[0].HeadGuid = b.head() })
	a.kill() // retention runs at the start
	a.start()
	c.until("the source lets go", func() bool { return a.lacks(missed[0]) })
	if h := b.report().GetHistory(); b.lacks(missed[0]) || h.GetStates() < 7 || h.GetSince() == nil {
		t.Errorf("the copy reports %v", h)
	}
}

func TestNewCopyGetsTheHistoryUnlessLeftOut(t *testing.T) {
	c := newCluster(t, 3)
	a, with, without := c.hosts[0], c.hosts[1], c.hosts[2]
	as := a.assignment(tarnv1.Role_ROLE_ACTIVE, 1)
	as.Keep = everyState
	a.lease.set(1)
	a.assign(as)
	a.start()
	c.until("writable", func() bool { return a.report().GetWritable() })
	past := a.states(3)[:2]
	a.change(func(as *tarnv1.Assignment) {
		as.Peers = a.peers()
		as.Peers[0].Keep, as.Peers[1].Keep, as.Peers[1].HistorySince = everyState, everyState, timestamppb.New(time.Now().Add(time.Second))
	})
	for _, h := range c.hosts[1:] {
		h.assign(h.secondary(1, a))
		h.change(func(as *tarnv1.Assignment) { as.Keep = everyState })
		h.start()
		c.until("in sync", inSync(a, h))
	}
	if slices.ContainsFunc(past, with.lacks) || slices.ContainsFunc(past, without.holds) {
		t.Errorf("with history: %v, without: %v", with.snapshots(with.dataset()), without.snapshots(without.dataset()))
	}
}

// Another tool takes and destroys snapshots on both hosts. Nothing stops, and nothing is put aside.
func TestOtherToolsRunOnBothHosts(t *testing.T)      { everywhere(t, otherToolsRunOnBothHosts) }
func TestOtherToolsRunOnBothHostsOnZFS(t *testing.T) { onReal(t, otherToolsRunOnBothHosts) }

func otherToolsRunOnBothHosts(t *testing.T, on maker) {
	c, a, b := pairOn(t, on)
	c.until("in sync", inSync(a, b))
	named := func(h *testHost, name string) zfs.GUID {
		v, _ := zfs.History(h.snapshots(h.dataset())).Named(name)
		return v.GUID
	}
	keepOnCopy(a, b, everyState)
	for i := range 2 {
		// Both tools choose the same name, as they do on the hour.
		name := fmt.Sprint("autosnap_hourly_", i)
		c.must(b.fs.Snapshot(t.Context(), b.dataset()+"@"+name))
		a.write("more\n")
		c.must(a.fs.Snapshot(t.Context(), a.dataset()+"@"+name))
		c.until("the source's snapshot arrives", func() bool { return b.holds(named(a, name)) && inSync(a, b)() })
		if err := a.fs.DestroySnapshots(t.Context(), a.dataset(), name); !errors.Is(err, zfs.ErrHeld) && !errors.Is(err, zfs.ErrBusy) {
			c.must(err)
		}
	}
	keepOnCopy(a, b, nil)
	for range 5 { // one by one, because a copy without a history skips the states that it has missed
		a.states(1)
		c.until("in sync", inSync(a, b))
	}
	b.kill() // retention runs at the start
	b.start()
	c.until("the copy prunes the snapshots that tarn brought", func() bool {
		return inSync(a, b)() && !slices.ContainsFunc(b.snapshots(b.dataset()), func(v zfs.Version) bool { return v.Kind == zfs.KindSnapshot && naming.IsForeign(v.Name) })
	})
	if r := b.report(); r.GetError() != nil || len(r.GetDivergentCopies()) > 0 {
		t.Errorf("work is left for a person: %v, %v", r.GetError(), r.GetDivergentCopies())
	}
}

// A state becomes a user's snapshot on each replica by a new name, and gets its name back.
func TestStateIsKeptAsASnapshot(t *testing.T) {
	c, a, b := pair(t)
	keepOnCopy(a, b, everyState)
	a.change(func(as *tarnv1.Assignment) { as.Keep = everyState })
	first := a.states(2)[0]
	c.until("in sync", inSync(a, b))
	answer, err := b.worker.History(t.Context(), &tarnv1.HistoryQuestion{})
	c.must(err)
	i := slices.IndexFunc(answer.GetStates(), func(s *tarnv1.HistoryState) bool { return s.GetGuid() == uint64(first) })
	if i < 0 || answer.GetStates()[i].GetMaker() != tarnv1.StateMaker_STATE_MAKER_TARN {
		t.Fatalf("the copy lists %v", answer)
	}
	wanted := &tarnv1.WantedSnapshot{SnapshotId: "kept", Guid: uint64(first), ManagedFrom: answer.GetStates()[i].GetName()}
	released := proto.CloneOf(wanted)
	released.Release = true
	for _, h := range c.hosts {
		called := func(name string) func() bool {
			return func() bool { v, _ := zfs.History(h.snapshots(h.dataset())).Find(first); return v.Name == name }
		}
		h.change(func(as *tarnv1.Assignment) { as.Snapshots = []*tarnv1.WantedSnapshot{wanted} })
		c.until("it is a user's", called(naming.UserPrefix+"kept"))
		h.change(func(as *tarnv1.Assignment) {
			as.Snapshots, as.RemovedSnapshots = nil, []*tarnv1.WantedSnapshot{released}
		})
		c.until("it is a state again", called(wanted.GetManagedFrom()))
	}
}

// In a pool that is short of space the active replica gives up the states that its copy has. The copy
// gives up none, and the report says what went.
func TestOnlyTheActiveReplicaGivesUpHistory(t *testing.T) {
	c, a, b := pair(t)
	keepOnCopy(a, b, everyState)
	a.change(func(as *tarnv1.Assignment) { as.Keep = everyState })
	c.until("the copy has begun", inSync(a, b)) // its first snapshot is spared for a minute
	copied := a.states(6)[:3]
	c.until("in sync", inSync(a, b))
	for rank := retention.RankRecent; rank <= retention.RankAwaited; rank++ {
		if n := b.worker.Shed(t.Context(), rank, ""); n > 0 {
			t.Errorf("the copy gave up %d snapshots of rank %d", n, rank)
		}
	}
	c.until("the copy answers the roll call", func() bool { return a.worker.Shed(t.Context(), retention.RankCopied, "") > 0 })
	b.kill()
	alone := a.states(3)
	for rank := retention.RankRecent; rank <= retention.RankAwaited; rank++ {
		for a.worker.Shed(t.Context(), rank, "") > 0 {
		}
	}
	if slices.ContainsFunc(copied, a.holds) || slices.ContainsFunc(alone, a.lacks) {
		t.Errorf("the active replica has %v", a.snapshots(a.dataset()))
	}
	c.until("it is reported", func() bool { return a.report().GetEarlyPruning().GetCopied() > 0 })
}

// A copy counts only if it answers the roll call.
func TestOnlyACopyThatAnswersCounts(t *testing.T) {
	for _, alive := range []bool{true, false} {
		c, a, b := pair(t)
		keepOnCopy(a, b, everyState)
		a.change(func(as *tarnv1.Assignment) { as.Keep = everyState })
		first := a.states(6)[0]
		c.until("in sync", inSync(a, b))
		if !alive {
			b.kill()
		}
		shed := func() bool { return a.worker.Shed(t.Context(), retention.RankCopied, "") > 0 }
		if alive {
			c.until("the state goes", func() bool { return shed() && a.lacks(first) })
		} else if first, second := shed(), shed(); first || second {
			testenv.Broken(t, "a state went although its copy is gone")
		}
	}
}

// A tool takes a snapshot of a quiet copy. It is no state of the share, and retention does not hold it.
func TestToolsSnapshotOfACopyIsNoState(t *testing.T) {
	c, a, b := pairOn(t, encrypted)
	keepOnCopy(a, b, everyState)
	a.states(1)
	c.until("in sync", func() bool { return inSync(a, b)() && b.report().GetHeadGuid() == a.head() })
	c.must(b.worker.runBetweenRounds(t.Context(), func(ctx context.Context) {
		if err := errors.Join(b.fs.Snapshot(ctx, b.dataset()+"@hourly"), b.worker.prune(ctx)); err != nil {
			t.Error(err)
		}
	}))
	c.must(b.worker.runBetweenRounds(t.Context(), func(context.Context) {})) // the job before it has ended
	answer, err := b.worker.History(t.Context(), &tarnv1.HistoryQuestion{At: timestamppb.Now()})
	if tool := zfs.History(b.snapshots(b.dataset())).Newest(); err != nil || answer.GetStates()[0].GetGuid() != a.head() || tool.Name != "hourly" || tool.UserRefs > 0 {
		t.Errorf("the newest state is %v, %v; the newest snapshot %v", answer, err, tool)
	}
}

func TestCopyKeepsOthersSnapshotsWhileItsSourceHasThem(t *testing.T) {
	c := newCluster(t, 2)
	a, b := c.hosts[0], c.hosts[1]
	a.lease.set(1)
	a.assign(a.assignment(tarnv1.Role_ROLE_ACTIVE, 1))
	a.start()
	c.until("writable", func() bool { return a.report().GetWritable() })
	var made []zfs.GUID
	for i := range 6 {
		name := fmt.Sprint("audit-", i)
		a.write("more\n")
		c.must(a.fs.Snapshot(t.Context(), a.dataset()+"@"+name))
		v, _ := zfs.History(a.snapshots(a.dataset())).Named(name)
		made = append(made, v.GUID)
	}
	withSource := &tarnv1.KeepPolicy{WithSource: true}
	a.change(func(as *tarnv1.Assignment) {
		as.Peers = a.peers()
		as.Peers[0].Keep = withSource
	})
	b.assign(b.secondary(1, a))
	b.change(func(as *tarnv1.Assignment) { as.Keep = withSource })
	b.start()
	c.until("in sync", inSync(a, b))
	c.must(a.fs.DestroySnapshots(t.Context(), a.dataset(), "audit-2"))
	c.until("the copy drops what its source has dropped", func() bool {
		a.write("more\n")
		return b.lacks(made[2])
	})
	if slices.ContainsFunc(slices.Delete(made, 2, 3), b.lacks) {
		t.Errorf("the copy has %v", b.snapshots(b.dataset()))
	}
}
