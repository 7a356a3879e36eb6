package replicate

import (
	"strings"
	"testing"

	"tarn/agent/naming"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestCopiesAreKeptMountable(t *testing.T)      { plainly(t, copiesAreKeptMountable) }
func TestCopiesAreKeptMountableOnZFS(t *testing.T) { onReal(t, copiesAreKeptMountable) }

// copiesAreKeptMountable: somebody gives a copy what other tools want copies to have. It is
// put right while the copy is one, not when a failover needs it.
func copiesAreKeptMountable(t *testing.T, on maker) {
	c, a, b := pairOn(t, on)
	hidden := func(as *tarnv1.Assignment) *tarnv1.Assignment {
		as.ReplicationType = tarnv1.ReplicationType_REPLICATION_TYPE_DR
		return as
	}
	a.write("one\n")
	b.assign(hidden(b.secondary(1, a)))
	c.until("in sync", inSync(a, b))
	c.until("unmounted", func() bool { ds, _, _ := b.fs.Peek(b.dataset()); return !ds.Mounted })
	for _, hands := range []map[string]string{
		{zfs.PropMountpoint: "none"}, {zfs.PropMountpoint: "legacy"}, {zfs.PropCanMount: "off"}, {zfs.PropCanMount: "on"}, {zfs.PropOverlay: "off"},
	} {
		if err := b.fs.Set(t.Context(), b.dataset(), hands); err != nil {
			t.Logf("%v: %v", hands, err) // not every engine has it
			continue
		}
		b.worker.Look()
		c.until("put right", func() bool {
			ds, _, _ := b.fs.Peek(b.dataset())
			return ds.Mountpoint != "" && ds.CanMount == noauto && len(ds.Bars) == 0
		})
	}
	c.must(b.fs.Mount(t.Context(), b.dataset()))
	c.must(unmountWhenFree(t.Context(), b.fs, b.dataset()))
}

func TestTakesOverWhatHasNoMountpoint(t *testing.T)      { plainly(t, takesOverWhatHasNoMountpoint) }
func TestTakesOverWhatHasNoMountpointOnZFS(t *testing.T) { onReal(t, takesOverWhatHasNoMountpoint) }

// takesOverWhatHasNoMountpoint: copies that other tools made have none, or one that only
// /etc/fstab knows. A share gets one, and the dataset given back is as it was.
func takesOverWhatHasNoMountpoint(t *testing.T, on maker) {
	c := newClusterOn(t, on, 1)
	a := c.hosts[0]
	a.start()
	a.lease.set(1)
	for _, path := range []string{"none", "legacy"} {
		name := a.pool + "/my " + path // ZFS allows spaces
		c.must(a.fs.Create(t.Context(), name, nil, false))
		if err := a.fs.Set(t.Context(), name, map[string]string{zfs.PropMountpoint: path}); err != nil {
			t.Logf("%s: %v", path, err)
			continue
		}
		before := a.portrait(name)
		a.assign(manages(a.active(1), name))
		c.until("writable", func() bool { return a.report().GetWritable() })
		a.assign(manages(a.assignment(tarnv1.Role_ROLE_RELEASING, 1), name))
		c.until("given back", func() bool { return a.report().GetGone() })
		if after := a.portrait(name); after != before {
			t.Errorf("was\n%s\nis\n%s", before, after)
		}
		a.kill()
		a.start()
	}
}

func TestDatasetBelowAShareIsTold(t *testing.T)      { plainly(t, datasetBelowAShareIsTold) }
func TestDatasetBelowAShareIsToldOnZFS(t *testing.T) { onReal(t, datasetBelowAShareIsTold) }

// datasetBelowAShareIsTold: no copy gets what is in it, and nobody would notice before a
// promotion.
func datasetBelowAShareIsTold(t *testing.T, on maker) {
	c, a, b := pairOn(t, on)
	a.write("one\n")
	c.until("in sync", inSync(a, b))
	child := a.dataset() + "/child"
	c.must(a.fs.Create(t.Context(), child, nil, false))
	c.until("told, with what to do", a.tells(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, "zfs rename "+child+" "+a.pool+"/child"))
	if !a.report().GetWritable() {
		t.Error("the share is not served any more")
	}
	a.rename(child, a.pool+"/child")
	c.until("nothing is told any more", func() bool { return a.report().GetError() == nil })
}

// tells reports that the control plane hears of trouble that lasts, in these words.
func (h *testHost) tells(code tarnv1.ReplicaErrorCode, words ...string) func() bool {
	return func() bool {
		e := h.report().GetError()
		all := e.GetCode() == code && e.GetRetrying()
		for _, w := range words {
			all = all && strings.Contains(e.GetMessage(), w)
		}
		return all
	}
}

func TestWhatStopsADeletionIsNamed(t *testing.T)      { plainly(t, whatStopsADeletionIsNamed) }
func TestWhatStopsADeletionIsNamedOnZFS(t *testing.T) { onReal(t, whatStopsADeletionIsNamed) }

func whatStopsADeletionIsNamed(t *testing.T, on maker) {
	c, a, b := pairOn(t, on)
	a.write("one\n")
	c.until("in sync", inSync(a, b))
	ctx, busy := t.Context(), tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY
	kept, clone := b.dataset()+"@kept", b.pool+"/mine"
	c.must(b.fs.Snapshot(ctx, kept))
	c.must(b.fs.Hold(ctx, "backup", kept))
	b.assign(b.assignment(tarnv1.Role_ROLE_DELETING, 1))
	if says := "zfs release backup " + kept; lacksOf(b.fs).HoldList {
		c.until("the hold is told", b.tells(busy, "zfs release TAG "+kept))
	} else {
		c.until("the hold is named", b.tells(busy, says))
	}
	c.must(b.fs.Clone(ctx, kept, clone, nil))
	c.must(b.fs.Release(ctx, "backup", kept))
	c.until("the clone is named", b.tells(busy, "zfs promote "+clone, "zfs destroy "+clone))
	c.must(b.fs.Promote(ctx, clone))
	c.until("gone", func() bool { return b.report().GetGone() })
}

// TestDeletedSnapshotIsGoneForItsUser, whatever keeps it on the pool: retention removes it
// when nothing does any more.
func TestDeletedSnapshotIsGoneForItsUser(t *testing.T) {
	c := newCluster(t, 1)
	a := c.hosts[0]
	a.mem.Before = func(_ int, op, object string) error {
		if op == "destroy" && strings.Contains(object, naming.UserPrefix) {
			return &zfs.Error{Op: op, Object: object, Class: zfs.ErrUnclassified, Text: "words that nobody knows"}
		}
		return nil
	}
	a.lease.set(1)
	as := a.active(1)
	as.Snapshots = []*tarnv1.WantedSnapshot{{SnapshotId: "s"}}
	a.assign(as)
	a.start()
	c.until("taken", func() bool { s := a.report().GetSnapshots(); return len(s) == 1 && s[0].GetPresent() })
	as = a.active(1)
	as.RemovedSnapshots = []*tarnv1.WantedSnapshot{{SnapshotId: "s", Guid: a.report().GetSnapshots()[0].GetGuid()}}
	a.assign(as)
	c.until("gone", func() bool { s := a.report().GetSnapshots(); return len(s) == 1 && s[0].GetRemoved() })
}

func TestSnapshotOfANewShareCanGo(t *testing.T)      { plainly(t, snapshotOfANewShareCanGo) }
func TestSnapshotOfANewShareCanGoOnZFS(t *testing.T) { onReal(t, snapshotOfANewShareCanGo) }

// A snapshot from which another share was made is deleted, and then its own share.
func snapshotOfANewShareCanGo(t *testing.T, on maker) {
	c, a, _ := pairOn(t, on)
	a.write("origin\n")
	as := a.active(1)
	as.Snapshots = []*tarnv1.WantedSnapshot{{SnapshotId: "s"}}
	a.assign(as)
	c.until("taken", func() bool { s := a.report().GetSnapshots(); return len(s) == 1 && s[0].GetPresent() })
	guid := a.report().GetSnapshots()[0].GetGuid()
	made := a.second("made")
	made.lease.set(1)
	want := made.assignment(tarnv1.Role_ROLE_ACTIVE, 1)
	want.ShareId, want.CloneSource = "other-share", &tarnv1.CloneSource{
		ShareId: c.share, Guid: guid, SamePool: true, Source: &tarnv1.Source{ReplicaId: a.replica, HostId: a.id, Address: a.addr},
	}
	made.worker.Assign(want)
	c.until("the share is writable", func() bool { return made.report().GetWritable() })

	as = a.active(1)
	as.RemovedSnapshots = []*tarnv1.WantedSnapshot{{SnapshotId: "s", Guid: guid}}
	a.assign(as)
	c.until("removed", func() bool { s := a.report().GetSnapshots(); return len(s) == 1 && s[0].GetRemoved() })
	a.assign(a.assignment(tarnv1.Role_ROLE_DELETING, 1))
	c.until("gone", func() bool { return a.report().GetGone() })
	if got, err := made.fs.Read(made.dataset()); got != "origin\n" {
		testenv.Broken(t, "the share that was made has %q, %v", got, err)
	}
}
