package replicate

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// unchanging is a ZFS whose snapshots have no changes, and are all held by a backup tool. It notes what it is asked.
type unchanging struct {
	Engine
	datasets                        []zfs.Dataset
	listErr, compareErr, destroyErr error
	destroyed, compared             bool
}

func (e *unchanging) Datasets(context.Context, string) ([]zfs.Dataset, error) {
	return e.datasets, e.listErr
}

func (*unchanging) Dataset(context.Context, string) (zfs.Dataset, error) { return zfs.Dataset{}, nil }

func (*unchanging) Versions(context.Context, string) ([]zfs.Version, error) {
	return []zfs.Version{version(1, "tarn.s.1.1", 0)}, nil
}

func (*unchanging) Holds(context.Context, string) ([]zfs.Hold, error) {
	return []zfs.Hold{{Tag: "backup"}}, nil
}

func (e *unchanging) Written(context.Context, string) (map[zfs.GUID]int64, error) {
	e.compared = true
	return nil, nil
}

func (e *unchanging) Compare(context.Context, zfs.Version, zfs.Version) (zfs.Change, error) {
	return zfs.ChangeNone, e.compareErr
}

func (e *unchanging) DestroySnapshots(context.Context, string, ...string) error {
	e.destroyed = e.destroyErr == nil
	return e.destroyErr
}

// workerOn returns the worker of a copy in epoch 3, which change has changed.
func workerOn(e *unchanging, change func(*state)) *Worker {
	s, _ := varied(variation{apply: together(change)})
	w := &Worker{s: *s, l: s.l, log: slog.New(slog.DiscardHandler), pruner: retention.New(retention.Config{})}
	w.cfg = Config{ReplicaID: "r", Engine: e, Inventory: inventory.New(e, s.l.root())}
	return w
}

func datasetWith(name string, marks map[string]string) zfs.Dataset {
	d := zfs.Dataset{Name: name, Mounted: true, User: zfs.Properties{}}
	for mark, value := range marks {
		d.User[mark] = zfs.Property{Value: value, Source: zfs.SourceLocal}
	}
	return d
}

func TestReasonForDroppingASnapshotOfAFork(t *testing.T) {
	s, _ := varied(variation{apply: func(s *state) { s.tail.empty = map[zfs.GUID]bool{3: true} }})
	for name, c := range map[string]struct {
		snapshot zfs.Version
		want     retention.Reason
	}{
		"a received one of tarn":    {version(2, "tarn.s.2.2", 0), retention.GoneAtSource},
		"another tool's, and empty": {version(3, "hourly", 0), retention.InTheWay},
		"a sealed head":             {version(4, naming.DivergentPrefix+"2", 0), retention.LeftOver},
	} {
		if got := s.whyDropped(c.snapshot); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestEmptyForkStaysInDoubt(t *testing.T) {
	for name, c := range map[string]struct {
		engine unchanging
		lent   zfs.GUID
		stays  bool
	}{
		"a recovery asks for another snapshot": {lent: 1},
		"it asks for this one":                 {lent: 2, stays: true},
		"it cannot be compared":                {engine: unchanging{compareErr: errors.New("hung")}, stays: true},
		"it is held":                           {engine: unchanging{destroyErr: zfs.ErrHeld}, stays: true},
		"it is cloned":                         {engine: unchanging{destroyErr: zfs.ErrHasClones}, stays: true},
		"it is busy":                           {engine: unchanging{destroyErr: zfs.ErrBusy}, stays: true},
	} {
		w := workerOn(&c.engine, asFormerOwner)
		w.s.diverged, w.cfg.Lent = new(zfs.GUID(1)), func() []zfs.GUID { return []zfs.GUID{c.lent} }
		if err := w.dropEmptyFork(t.Context()); err != nil || w.s.forkStays != c.stays || c.engine.destroyed == c.stays {
			t.Errorf("%s: stays %t, destroyed %t, %v", name, w.s.forkStays, c.engine.destroyed, err)
		}
	}
}

func TestMemberKeepsItsSnapshotsWhileOneIsBelowIt(t *testing.T) {
	for name, c := range map[string]struct {
		below     string
		destroyed bool
		err       error
	}{
		"none is":            {below: "r", destroyed: true},
		"one is yet to go":   {below: "assigned", err: datasethome.ErrWaits},
		"one is left behind": {below: "orphan"},
	} {
		marks := map[string]string{naming.MarkPlace: "tarn", naming.MarkRole: inventory.RoleReplica, naming.MarkReplica: c.below}
		e := &unchanging{datasets: []zfs.Dataset{datasetWith("p/data/"+c.below, marks)}}
		w := workerOn(e, together(mishap("in a tree"), func(s *state) { s.a.KeepUnsent = true }))
		w.cfg.Assigned = func(id string) string { return map[string]string{"assigned": "p/data/assigned"}[id] }
		if err := w.dropOwnSnapshots(t.Context()); !errors.Is(err, c.err) || e.destroyed != c.destroyed {
			t.Errorf("%s: destroyed %t, %v", name, e.destroyed, err)
		}
	}
}

func TestForeignChildOfACopy(t *testing.T) {
	const child = "p/tarn/r/child"
	own := zfs.Dataset{Name: "p/tarn/r"}
	below := func(d zfs.Dataset) unchanging { return unchanging{datasets: []zfs.Dataset{own, d}} }
	for name, c := range map[string]struct {
		engine unchanging
		want   foreignChild
	}{
		"a dataset with files":  {below(datasetWith(child, nil)), foreignChild{name: child}},
		"an empty container":    {below(zfs.Dataset{Name: child, CanMount: off}), foreignChild{name: child, allEmpty: true}},
		"another replica":       {engine: below(datasetWith(child, map[string]string{naming.MarkReplica: "other"}))},
		"a container of tarn":   {engine: below(datasetWith(child, map[string]string{naming.MarkContainer: "tarn"}))},
		"the copy is not there": {engine: unchanging{datasets: []zfs.Dataset{datasetWith(child, nil)}}},
		"the listing fails":     {engine: unchanging{listErr: errors.New("hung")}},
	} {
		w := workerOn(&c.engine, nil)
		if got := w.foreignChild(t.Context(), w.s.a, inventory.Fresh); got != c.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestObstaclesAreSoughtOnlyForAListOfStates(t *testing.T) {
	usual := func(s *state) {
		s.a.ListStates, s.a.OpId = true, ""
		s.f.versions = zfs.History{version(1, "hourly-1", 0), version(2, "hourly-2", 1)}
	}
	for name, c := range map[string]struct {
		change   func(*state)
		compared bool
		held     string
	}{
		"a copy":                 {compared: true, held: "p/d@hourly-2"},
		"one that is deleted":    {change: func(s *state) { s.a.Role = tarnv1.Role_ROLE_DELETING }, compared: true},
		"nobody asks for a list": {change: func(s *state) { s.a.ListStates = false }},
		"during a promotion":     {change: func(s *state) { s.a.OpId = "op" }},
		"an owner":               {change: asOwner},
	} {
		e := &unchanging{}
		w := workerOn(e, together(usual, c.change))
		if w.lookForObstacles(t.Context()); e.compared != c.compared || w.s.heldSnapshot != c.held {
			t.Errorf("%s: compared %t, held %q", name, e.compared, w.s.heldSnapshot)
		}
	}
}
