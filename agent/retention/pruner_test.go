package retention

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

const testPool, testRoot, testDataset = "tank", "tank/tarn", "tank/tarn/me"

// rig is one replica's retention in memory.
type rig struct {
	t      *testing.T
	fs     *memzfs.Host
	pruner *Pruner
	a      *tarnv1.Assignment
}

func newRig(t *testing.T, peers ...string) *rig {
	fs := memzfs.New(1, testPool)
	check(t, fs.Create(t.Context(), testDataset, nil, true))
	a := &tarnv1.Assignment{Role: tarnv1.Role_ROLE_ACTIVE}
	for _, id := range peers {
		a.Peers = append(a.Peers, &tarnv1.Peer{ReplicaId: id, HostId: "h"})
	}
	return &rig{t: t, fs: fs, a: a, pruner: New(Config{
		Engine: fs, Replica: "me", Dataset: testDataset, Recent: 1, Away: time.Hour, Logger: slog.New(slog.DiscardHandler),
	})}
}

func (r *rig) snapshots(names ...string) {
	for _, name := range names {
		check(r.t, r.fs.Snapshot(r.t.Context(), testDataset+"@"+name))
	}
}

func (r *rig) run() Outcome {
	r.t.Helper()
	_, list, _ := r.fs.Peek(testDataset)
	o, err := r.pruner.Run(r.t.Context(), r.a, list)
	check(r.t, err)
	return o
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestForgottenHoldsAreReleased meets holds of replicas that nobody knows, in virtual time.
func TestForgottenHoldsAreReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "peer")
		r.snapshots("tarn.1")
		for _, tag := range []string{"tarn.step.peer", "tarn.step.gone", "tarn.last.gone", "tarn.last.me", "operator"} {
			check(t, r.fs.Hold(t.Context(), tag, testDataset+"@tarn.1"))
		}
		_, list, _ := r.fs.Peek(testDataset)
		check(t, r.fs.Bookmark(t.Context(), testDataset+"@tarn.1", testDataset+"#"+naming.Cursor(list[0].GUID, "gone")))
		tags := func() (list []string) {
			all, err := r.fs.Holds(t.Context(), testDataset+"@tarn.1")
			check(t, err)
			for _, h := range all {
				list = append(list, h.Tag)
			}
			slices.Sort(list)
			return list
		}
		released := r.run().Unknown
		time.Sleep(time.Hour)
		o := r.run()
		released += o.Unknown
		if len(tags()) != 5 || released != 0 || o.Holds["step"] != 2 || o.Holds["last"] != 2 || o.Holds["foreign"] != 1 {
			t.Errorf("after an hour: %v, %d released, %v counted", tags(), released, o.Holds)
		}
		time.Sleep(time.Minute)
		released += r.run().Unknown
		if want := []string{"operator", "tarn.last.me", "tarn.step.peer"}; !slices.Equal(tags(), want) || released != 2 {
			t.Errorf("later: %v, %d released", tags(), released)
		}
		if _, list, _ := r.fs.Peek(testDataset); len(list) != 1 {
			t.Errorf("the cursor of an unknown replica stayed: %v", list)
		}
	})
}

// TestWhatCannotGoIsLeftAlone: a snapshot that the storage refuses to destroy is not
// tried again at every run, and does not keep the others.
func TestWhatCannotGoIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.snapshots("tarn.0", "tarn.1", "tarn.2", "tarn.3")
		check(t, r.fs.Clone(t.Context(), testDataset+"@tarn.1", testPool+"/clone", nil))
		seen, err := inventory.New(r.fs, testRoot).Whole(t.Context())
		check(t, err)
		preview, err := r.pruner.Preview(t.Context(), r.a, nil, seen)
		if check(t, err); preview.GetSnapshots()[1].GetGoes() || preview.GetSnapshots()[1].GetCauses()[0].GetDetail() != testPool+"/clone" {
			t.Errorf("the dry run says %v", preview)
		}
		o := r.run()
		if got := names(o.Left); !slices.Equal(got, []string{"tarn.1", "tarn.3"}) || !slices.Equal(o.Refused, []string{"clones"}) || o.Destroyed != 2 {
			t.Errorf("left %v, refused %v, destroyed %d", got, o.Refused, o.Destroyed)
		}
		destroyed := 0
		r.fs.Before = func(_ int, op, _ string) error {
			if op == "destroy" {
				destroyed++
			}
			return nil
		}
		if o := r.run(); destroyed != 0 || len(o.Refused) != 0 || o.Retained.Overdue != 1 {
			t.Errorf("tried again %d times: %v, overdue %d", destroyed, o.Refused, o.Retained.Overdue)
		}
		r.fs.Before = nil
		check(t, r.fs.Destroy(t.Context(), testPool+"/clone"))
		time.Sleep(2 * refusedFor)
		if left := r.run().Left; len(left) != 1 {
			t.Errorf("when the clone is gone %v stay", names(left))
		}
	})
}

// TestAwayWithoutBookmarks: on a pool that has none, the base of a peer that is away stays,
// and retention goes on with the rest.
func TestAwayWithoutBookmarks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, tries := newRig(t, "away"), 0
		r.snapshots("tarn.0", "tarn.1", "tarn.2", "tarn.3")
		check(t, r.fs.Hold(t.Context(), naming.HoldStep+"away", testDataset+"@tarn.1"))
		time.Sleep(2 * time.Hour)
		r.fs.Before = func(_ int, op, object string) error {
			if op != "bookmark" {
				return nil
			}
			tries++
			return &zfs.Error{Op: op, Object: object, Class: zfs.ErrUnsupported, Text: "bookmark feature not enabled"}
		}
		r.run()
		left := r.run().Left
		if got := names(left); !slices.Equal(got, []string{"tarn.1", "tarn.3"}) || left[0].UserRefs != 1 || tries != 1 {
			t.Errorf("left %v with %d holds after %d tries", got, left[0].UserRefs, tries)
		}
	})
}

func TestTargetOfAPartialReceiveStaysWhileItsPeerExists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "away")
		r.snapshots("tarn.0", "tarn.1", "tarn.2", "tarn.3")
		_, list, _ := r.fs.Peek(testDataset)
		r.a.Peers[0].HeadGuid = uint64(list[0].GUID)
		for _, name := range []string{"@tarn.0", "@tarn.1"} {
			check(t, r.fs.Hold(t.Context(), naming.HoldStep+"away", testDataset+name))
		}
		for range 3 {
			time.Sleep(48 * time.Hour)
			r.run()
		}
		if got := names(zfs.History(r.run().Left).Snapshots()); !slices.Contains(got, "tarn.1") || slices.Contains(got, "tarn.2") {
			t.Errorf("left %v", got)
		}
	})
}

func TestLentStateStays(t *testing.T) {
	r := newRig(t)
	r.snapshots("tarn.0", "tarn.1", "tarn.2")
	_, list, _ := r.fs.Peek(testDataset)
	lent := []zfs.GUID{list[0].GUID}
	r.pruner.cfg.Lent = func() []zfs.GUID { return lent }
	if got := names(r.run().Left); !slices.Equal(got, []string{"tarn.0", "tarn.2"}) {
		t.Errorf("during the recovery: %v", got)
	}
	if lent = nil; !slices.Equal(names(r.run().Left), []string{"tarn.2"}) {
		t.Error("the state stays after the recovery")
	}
}

func TestSnapshotIsEitherSparedOrDestroyed(t *testing.T) {
	r := newRig(t)
	r.snapshots("tarn.0", "tarn.1", "tarn.2")
	_, list, _ := r.fs.Peek(testDataset)
	if !r.pruner.Spare(list[0].GUID) {
		t.Error("a snapshot cannot be spared before retention has run")
	}
	tooLate := false
	r.fs.SetHooks(func(_ int, op, _ string) error {
		tooLate = tooLate || op == "destroy" && !r.pruner.Spare(list[1].GUID)
		return nil
	}, nil)
	if got := names(r.run().Left); !slices.Equal(got, []string{"tarn.0", "tarn.2"}) || !tooLate {
		t.Errorf("left: %v; Spare has failed during the destruction: %v", got, tooLate)
	}
}
