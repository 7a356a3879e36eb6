package replicate

import (
	"testing"
	"time"

	"tarn/agent/adoption"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestLagClock(t *testing.T) {
	var c lagClock
	now := time.Now()
	if _, ok := c.lag(now); ok {
		t.Error("a lag without any knowledge")
	}
	c.holds(1)
	c.recordSource(1, now.Add(-3*time.Second))
	c.recordSource(2, now.Add(-time.Second))
	c.holds(1)
	if d, ok := c.lag(now); !ok || d != 3*time.Second {
		t.Errorf("lag %v %v", d, ok)
	}
	c.recordSource(1, now.Add(-5*time.Second))
	c.holds(1)
	if d, _ := c.lag(now); d != 3*time.Second {
		t.Errorf("older news made the lag %v", d)
	}
	c.holds(2)
	if d, _ := c.lag(now.Add(time.Minute)); d != 61*time.Second {
		t.Errorf("lag %v after a minute of silence", d)
	}
	for g := range 10 * knownHeads {
		c.recordSource(zfs.GUID(g+10), now)
	}
	if len(c.known) > knownHeads || len(c.order) > knownHeads {
		t.Errorf("%d heads remembered", len(c.known))
	}
	c.reset()
	if _, ok := c.lag(now); ok {
		t.Error("a lag of another source's history")
	}
}

// stateFor has a dataset with the replica's own marks.
func stateFor(role tarnv1.Role, epoch uint64, m inventory.Marks, change func(*state)) *state {
	s := &state{
		a:       &tarnv1.Assignment{ReplicaId: "r", ShareId: "s", Role: role, Epoch: epoch, OpId: "op", Source: &tarnv1.Source{ReplicaId: "src"}},
		backoff: func(kind) bool { return false }, export: &exportState{},
	}
	m.Share, m.Replica = "s", "r"
	s.f = facts{ds: &zfs.Dataset{ReadOnly: true, Mountpoint: "/p/r"}, marks: m, versions: []zfs.Version{version(1, "tarn.s.1.1", 0)}}
	s.heldLast, s.released, s.opened, s.props.own = 1, true, true, zfs.Properties{}
	if m.Role == inventory.RoleReplica {
		s.f.received = retention.Always
	}
	if change != nil {
		change(s)
	}
	return s
}

func TestOnlyTheHeadOfTheCancelledPromotionReplacesTheBase(t *testing.T) {
	for demotedIn, want := range map[uint64]bool{4: true, 1: false} {
		s := stateFor(tarnv1.Role_ROLE_ACTIVE, 5, inventory.Marks{Role: inventory.RoleFenced}, nil)
		s.a.Lineage = []*tarnv1.LineageEntry{{Epoch: 4, OwnerReplicaId: "r"}}
		s.f.ds.User = map[string]zfs.Property{naming.MarkFencedAt: {Value: fencedAt(demotedIn, s.head()), Source: zfs.SourceLocal}}
		if s.resumes() != want {
			t.Errorf("with the mark of epoch %d, it goes on in epoch 5: %t", demotedIn, !want)
		}
	}
}

// takeoverState has a dataset under its former name and none under the replica's.
func takeoverState(role tarnv1.Role, change func(*state)) *state {
	s := stateFor(role, 1, inventory.Marks{}, nil)
	s.l = layout{pool: "p", base: "tarn", replica: "r"}
	s.a.ManagedFrom = "p/data"
	s.f = facts{former: &adoption.Candidate{Name: "p/data", Mountpoint: "/p/data", User: map[string]zfs.Property{}}}
	if change != nil {
		change(s)
	}
	return s
}

// record notes on the dataset whose it is to become.
func (s *state) record() {
	s.f.former.Marks = inventory.Marks{Share: "s", Replica: "r"}
	s.f.former.User[naming.MarkWas] = zfs.Property{Value: "path=", Source: zfs.SourceLocal}
}

func TestStep(t *testing.T) {
	releasing := tarnv1.Role_ROLE_RELEASING
	active, secondary, fenced, deleting := tarnv1.Role_ROLE_ACTIVE, tarnv1.Role_ROLE_SECONDARY, tarnv1.Role_ROLE_FENCED, tarnv1.Role_ROLE_DELETING
	primary, replica := inventory.Marks{Role: inventory.RolePrimary, Epoch: 3}, inventory.Marks{Role: inventory.RoleReplica, Epoch: 3}
	for _, c := range []struct {
		name string
		s    *state
		want kind
	}{
		{"missing dataset of a new share", stateFor(active, 1, primary, func(s *state) { s.f = facts{} }), doCreate},
		{"missing dataset of an old share", stateFor(active, 1, primary, func(s *state) { s.f = facts{}; s.a.Established = true }), doRefuse},
		{"missing dataset after a promotion", stateFor(active, 2, primary, func(s *state) { s.f = facts{} }), doRefuse},
		{"somebody's dataset", stateFor(active, 3, primary, func(s *state) { s.f.marks.Share = "other" }), doRefuse},
		{"later epoch on disk", stateFor(active, 2, primary, nil), doRefuse},
		{"no lease: nothing to do at rest", stateFor(active, 3, primary, nil), doIdle},
		{"no lease: unexport first", stateFor(active, 3, primary, func(s *state) { s.export.active = true; s.f.ds.Mounted = true }), doUnexport},
		{"no lease: an export of an earlier life counts", stateFor(active, 3, primary, func(s *state) { s.export = nil; s.f.ds.Mounted = true }), doUnexport},
		{"no lease: unmount", stateFor(active, 3, primary, func(s *state) { s.f.ds.Mounted = true }), doUnmount},
		{"no lease: handles may be open behind a fence", stateFor(active, 3, primary, func(s *state) { s.released = false }), doUnmount},
		{"former owner: handles may be open behind a fence", stateFor(secondary, 4, primary, func(s *state) { s.released = false }), doUnmount},
		{"demotion: handles may be open behind a fence", stateFor(fenced, 3, primary, func(s *state) { s.released = false }), doUnmount},
		{"no lease: read-only", stateFor(active, 3, primary, func(s *state) { s.f.ds.ReadOnly = false }), doReadOnly},
		{"epoch is persisted before anything is writable", stateFor(active, 4, primary, func(s *state) { s.lease = true }), doMark},
		{"promoted: half a receive goes first", stateFor(active, 4, replica, func(s *state) { s.lease = true; s.f.ds.ResumeToken = "t" }), doAbort},
		{"promoted without the epoch's base", stateFor(active, 4, replica, func(s *state) {
			s.a.Lineage = []*tarnv1.LineageEntry{{Epoch: 4, OwnerReplicaId: "r", BaseGuid: 99}}
		}), doRefuse},
		{"lease: writable", stateFor(active, 3, primary, func(s *state) { s.lease = true }), doWritable},
		{"lease: mount", stateFor(active, 3, primary, func(s *state) { s.lease = true; s.f.ds.ReadOnly = false }), doMount},
		{"lease: not mounted any more: out of reach first", stateFor(active, 3, primary, func(s *state) { s.lease, s.f.ds.ReadOnly, s.export.active = true, false, true }), doUnexport},
		{"lease: export", stateFor(active, 3, primary, func(s *state) { s.lease, s.f.ds.ReadOnly, s.f.ds.Mounted = true, false, true }), doExport},
		{"former owner: out of reach first", stateFor(secondary, 4, primary, func(s *state) { s.export = nil; s.f.ds.Mounted = true }), doUnexport},
		{"former owner: dirty head becomes a snapshot", stateFor(secondary, 4, primary, func(s *state) { s.f.ds.Written = 5 }), doSealHead},
		{"former owner: a head that cannot be measured becomes one", stateFor(secondary, 4, primary, func(s *state) { s.f.ds.Written = -1 }), doSealHead},
		{"former owner: but only once", stateFor(secondary, 4, primary, func(s *state) {
			s.f.ds.Written, s.f.versions[0].Name = -1, naming.DivergentPrefix+"3"
		}), doMark},
		{"lease: exported where it is not mounted any more", stateFor(active, 3, primary, func(s *state) {
			s.lease, s.f.ds.ReadOnly, s.f.ds.Mounted, s.f.ds.Mountpoint = true, false, true, "/new"
			s.export = &exportState{active: true, at: "/old"}
		}), doUnexport},
		{"former owner: its log may have more than its head", stateFor(secondary, 4, primary, func(s *state) {
			s.opened, s.f.ds.Written, s.f.ds.Mountpoint = false, 5, "/p/r"
		}), doReadLog},
		{"former owner: its log waits for the key of its pool", stateFor(secondary, 4, primary, func(s *state) {
			s.opened, s.f.ds.Mountpoint, s.f.ds.Encrypted, s.f.ds.EncryptionRoot, s.keyErr = false, "/p/r", true, "p", lockedPool("p")
		}), doRefuse},
		{"former owner: a log that is mounted nowhere", stateFor(secondary, 4, primary, func(s *state) { s.opened, s.f.ds.Mountpoint = false, "" }), doPath},
		{"copy: somebody took its mountpoint away", stateFor(secondary, 3, replica, func(s *state) { s.f.ds.Mountpoint = "" }), doPath},
		{"copy: somebody keeps it from being mounted", stateFor(secondary, 3, replica, func(s *state) { s.f.ds.CanMount, s.f.ds.Mountpoint = off, "" }), doUnbar},
		{"lease: no mountpoint", stateFor(active, 3, primary, func(s *state) { s.lease, s.f.ds.ReadOnly, s.f.ds.Mountpoint = true, false, "" }), doPath},
		{"former owner: out of reach before its log is read", stateFor(secondary, 4, primary, func(s *state) { s.opened, s.export = false, nil }), doUnexport},
		{"former owner: a log that cannot be read", stateFor(secondary, 4, primary, func(s *state) {
			s.opened, s.a.Encrypted, s.f.ds.Mountpoint = false, true, "/p/r"
		}), doMark},
		{"a replica has no log", stateFor(secondary, 4, replica, func(s *state) { s.opened = false }), doMark},
		{"former owner: clean", stateFor(secondary, 4, primary, nil), doMark},
		{"diverged: recorded before anything moves", stateFor(secondary, 3, replica, func(s *state) { g := zfs.GUID(1); s.diverged = &g }), doMark},
		{"rebase recorded: put aside", stateFor(secondary, 3, inventory.Marks{Role: inventory.RoleReplica, Epoch: 3, Op: inventory.RebasePrefix + "1"}, nil), doPutAside},
		{"put aside: clone", stateFor(secondary, 3, replica, func(s *state) {
			s.f = facts{moved: &zfs.Dataset{Name: "p/x", User: map[string]zfs.Property{naming.MarkOp: {Value: inventory.RebasePrefix + "1", Source: zfs.SourceLocal}}}}
		}), doRebase},
		{"a mark that was received is no record", stateFor(secondary, 3, replica, func(s *state) {
			s.f = facts{moved: &zfs.Dataset{Name: "p/x", User: map[string]zfs.Property{naming.MarkOp: {Value: inventory.RebasePrefix + "1", Source: zfs.SourceReceived}}}}
		}), doFinishAside},
		{"cloned: promote", stateFor(secondary, 3, replica, func(s *state) { s.f.moved = &zfs.Dataset{Name: "p/x"}; s.f.ds.Origin = "p/x@c" }), doPromote},
		{"promoted: record", stateFor(secondary, 3, replica, func(s *state) { s.f.moved = &zfs.Dataset{Name: "p/x"} }), doFinishAside},
		{"the final snapshot is held after the pause", stateFor(secondary, 3, replica, func(s *state) { s.heldLast, s.a.FinalGuid = 0, 1 }), doIdle},
		{"received but not held: retention's", stateFor(secondary, 3, replica, func(s *state) { s.heldLast = 0 }), doIdle},
		{"news", stateFor(secondary, 3, replica, func(s *state) { s.wantPull = true }), doPull},
		{"one pull at a time", stateFor(secondary, 3, replica, func(s *state) { s.wantPull, s.pulling = true, true }), doIdle},
		{"missing: everything", stateFor(secondary, 3, replica, func(s *state) { s.f = facts{} }), doPullStaging},
		{"arrived: adopt", stateFor(secondary, 3, replica, func(s *state) { s.f = facts{staging: &zfs.Dataset{}, arrived: 1} }), doInstallStaging},
		{"arrived, and home is lost: adopt", stateFor(secondary, 3, replica, func(s *state) {
			s.f, s.a.Offsite, s.a.Source = facts{staging: &zfs.Dataset{}, arrived: 1}, &tarnv1.Offsite{}, nil
		}), doInstallStaging},
		{"missing, and home is lost: wait", stateFor(secondary, 3, replica, func(s *state) { s.f, s.a.Offsite, s.a.Source = facts{}, &tarnv1.Offsite{}, nil }), doIdle},
		{"demotion: out of reach", stateFor(fenced, 3, primary, func(s *state) { s.export = nil; s.f.ds.Mounted = true }), doUnexport},
		{"demotion: unmount", stateFor(fenced, 3, primary, func(s *state) { s.f.ds.Mounted = true }), doUnmount},
		{"demotion: read-only before the log is read", stateFor(fenced, 3, primary, func(s *state) { s.f.ds.ReadOnly, s.opened = false, false }), doReadOnly},
		{"demotion: read-only if the snapshot fails", stateFor(fenced, 3, primary, func(s *state) {
			s.f.ds.ReadOnly, s.backoff = false, func(k kind) bool { return k == doFinal }
		}), doReadOnly},
		{"demotion: an unchanged head is final", unchangedOwner(func(*state) {}), doMark},
		{"demotion: not for a target that checks nothing", unchangedOwner(func(s *state) { s.a.ReusesHead = false }), doFinal},
		{"demotion: not before the log is read", unchangedOwner(func(s *state) { s.opened = false }), doFinal},
		{"demotion: the log is read even after a final snapshot", unchangedOwner(func(s *state) {
			s.opened, s.f.versions[0].Name, s.f.ds.Mountpoint = false, "tarn-final-3", "/p/r"
		}), doFinal},
		{"demotion: not with a key", unchangedOwner(func(s *state) { s.f.ds.Encrypted = true }), doFinal},
		{"demotion: not if writes are unknown", unchangedOwner(func(s *state) { s.f.ds.Written = -1 }), doFinal},
		{"demotion: not another tool's", unchangedOwner(func(s *state) { s.f.versions[0].Name = "daily" }), doFinal},
		{"demotion: final snapshot", stateFor(fenced, 3, primary, nil), doFinal},
		{"demotion: written after the final snapshot", stateFor(fenced, 3, primary, func(s *state) {
			s.f.versions[0].Name, s.f.ds.Written = "tarn-final-3", 1
		}), doFinal},
		{"demotion: raise the floor", stateFor(fenced, 3, primary, func(s *state) { s.f.versions[0].Name = "tarn-final-3" }), doMark},
		{"seal: abort first", stateFor(fenced, 3, replica, func(s *state) { s.a.Seal = true; s.f.ds.ResumeToken = "t" }), doAbort},
		{"seal: raise the floor", stateFor(fenced, 3, replica, func(s *state) { s.a.Seal = true }), doMark},
		{"another promotion's floor", stateFor(fenced, 3, inventory.Marks{Role: inventory.RoleFenced, Epoch: 4, Op: "other"}, nil), doRefuse},
		{"removal: snapshots", stateFor(deleting, 3, replica, nil), doDropSnapshots},
		{"removal: dataset", stateFor(deleting, 3, replica, func(s *state) { s.f.versions = nil }), doDestroy},
		{"removal: staging", stateFor(deleting, 3, replica, func(s *state) { s.f = facts{staging: &zfs.Dataset{}} }), doDropStaging},
		{"takeover: nothing there", takeoverState(active, func(s *state) { s.f.former = nil }), doRefuse},
		{"takeover: recorded first", takeoverState(active, nil), doRecord},
		{"takeover: a copy is compared before anything", takeoverState(secondary, nil), doCompare},
		{"takeover: a copy with nothing in common", takeoverState(secondary, func(s *state) { s.unrelated = true }), doRefuse},
		{"takeover: compared", takeoverState(secondary, func(s *state) { s.compared = true }), doRecord},
		{"takeover: out of reach", takeoverState(active, func(s *state) { s.record(); s.f.former.Mounted, s.formerFree = true, true }), doFree},
		{"takeover: mounted by hand", takeoverState(active, func(s *state) { s.f.former.Mounted, s.f.former.Mountpoint = true, "" }), doRefuse},
		{"takeover: handles may be open", takeoverState(active, (*state).record), doFree},
		{"takeover: marked and renamed", takeoverState(active, func(s *state) { s.record(); s.formerFree = true }), doAdoptDataset},
		{"takeover: a missing dataset of an old share is missing", takeoverState(active, func(s *state) { s.a.Established = true }), doRefuse},
		{"takeover: a received record is none", takeoverState(active, func(s *state) {
			s.record()
			s.f.former.User[naming.MarkWas] = zfs.Property{Value: "path=", Source: zfs.SourceReceived}
		}), doRecord},
		{"giving back: out of reach", stateFor(releasing, 3, primary, func(s *state) { s.export = nil }), doUnexport},
		{"giving back: handles may be open", stateFor(releasing, 3, primary, func(s *state) { s.released = false }), doUnmount},
		{"giving back: holds", stateFor(releasing, 3, primary, nil), doUntie},
		{"giving back: where it is", stateFor(releasing, 3, primary, func(s *state) { s.untied = true }), doGiveBack},
		{"giving back: under its name", stateFor(releasing, 3, primary, func(s *state) { s.untied, s.a.ManagedFrom = true, "p/x" }), doGiveBack},
		{"giving back: the name is taken", stateFor(releasing, 3, primary, func(s *state) {
			s.untied, s.a.ManagedFrom, s.f.former = true, "p/x", &adoption.Candidate{Name: "p/x"}
		}), doRefuse},
		{"giving back: the parent has gone", stateFor(releasing, 3, primary, func(s *state) { s.untied, s.a.ManagedFrom, s.f.orphan = true, "p/x/y", true }), doRefuse},
		{"giving back: what it was", takeoverState(releasing, (*state).record), doGiveBack},
		{"giving back: marks half removed", takeoverState(releasing, func(s *state) { s.f.former.Marks.Replica = naming.ReleasedPrefix + "r" }), doGiveBack},
		{"giving back: never taken", takeoverState(releasing, nil), doGone},
		{"giving back: an unfinished rebase first", stateFor(releasing, 3, replica, func(s *state) { s.f.moved = &zfs.Dataset{Name: "p/x"} }), doFinishAside},
		{"removal: somebody's dataset stays", stateFor(deleting, 3, replica, func(s *state) { s.f.marks.Replica = "x" }), doGone},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := step(c.s).kind; got != c.want {
				t.Errorf("%s, want %s", got, c.want)
			}
		})
	}
}

// TestBarriersHold: while an unmount fails, nothing behind it happens.
func TestBarriersHold(t *testing.T) {
	s := stateFor(tarnv1.Role_ROLE_FENCED, 3, inventory.Marks{Role: inventory.RolePrimary, Epoch: 3}, func(s *state) { s.f.ds.Mounted = true })
	s.backoff = func(k kind) bool { return k == doUnmount }
	if got := step(s).kind; got != doIdle {
		t.Errorf("went on to %s", got)
	}
	if s.acked() {
		t.Error("acknowledged while mounted")
	}
}

// TestSlowRoundsEnd: where looking at everything takes longer than the pause after a
// failure, the failure is told all the same.
func TestSlowRoundsEnd(t *testing.T) {
	w := &Worker{failures: map[kind]*failure{}, begun: time.Now().Add(-time.Minute)}
	f := &failure{}
	f.add(zfs.ErrBusy, time.Now())
	f.until = time.Time{} // over
	w.failures[doUnmount] = f
	if !w.backingOff(doUnmount) {
		t.Error("what failed in this round is tried again in it")
	}
	w.begun = time.Now()
	if w.backingOff(doUnmount) {
		t.Error("the next round does not try again")
	}
}

func unchangedOwner(change func(*state)) *state {
	return stateFor(tarnv1.Role_ROLE_FENCED, 3, inventory.Marks{Role: inventory.RolePrimary, Epoch: 3}, func(s *state) {
		s.a.ReusesHead, s.f.versions[0].Name = true, naming.Replication("s", 3, 1, time.Time{})
		change(s)
	})
}

func TestExportOfADatasetThatStaysMountedIsCovered(t *testing.T) {
	for role, want := range map[tarnv1.Role]exportEnd{
		tarnv1.Role_ROLE_RELEASING: covered, tarnv1.Role_ROLE_DELETING: removed, tarnv1.Role_ROLE_FENCED: suspended,
	} {
		s := stateFor(role, 3, inventory.Marks{Role: inventory.RolePrimary}, func(s *state) { s.l.place = "p/data" })
		if got := s.exportEnd(); got != want {
			t.Errorf("%v: got %d, want %d", role, got, want)
		}
	}
}
