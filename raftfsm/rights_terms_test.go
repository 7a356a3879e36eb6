package raftfsm

import (
	"testing"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	serveIsolated   = tarnv1.OnIsolation_ON_ISOLATION_SERVE
	endingIsolation = tarnv1.OnIsolation_ON_ISOLATION_ENDING
)

func TestTermsOfAChangeOfIsolation(t *testing.T) {
	type cmd = *raftv1.ShareTransition
	play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return dropped(tx.changeIsolation(c)) },
		usual: func(*scene) cmd {
			return &raftv1.ShareTransition{Id: "s", Isolation: &raftv1.IsolationChange{To: serveIsolated, ExpectedEpoch: 1}}
		},
	}.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"unknown share", func(_ *scene, c cmd) { c.Id, c.Isolation.ExpectedEpoch = "x", 0 }, "dropped"},
		{"during a promotion", func(sc *scene, _ cmd) { sc.promoting(forced) }, "dropped"},
		{"after another change", func(sc *scene, _ cmd) { sc.fencing.IsolationChanges++ }, "dropped"},
		{"in another epoch", func(sc *scene, _ cmd) { sc.fencing.Epoch++ }, "dropped"},
		{"cleared at once", func(sc *scene, c cmd) { sc.fencing.OnIsolation, c.Isolation.To = serveIsolated, 0 }, "dropped"},
		{"cleared after its end", func(sc *scene, c cmd) { sc.fencing.OnIsolation, c.Isolation.To = endingIsolation, 0 }, changesShare},
	})
}

func TestTermsOfPassingAnEpoch(t *testing.T) {
	type cmd = *raftv1.ShareTransition
	play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return dropped(tx.passEpoch(c)) },
		usual: func(*scene) cmd { return &raftv1.ShareTransition{Id: "s", ForeignEpoch: 2} },
	}.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"unknown share", func(_ *scene, c cmd) { c.Id = "x" }, "dropped"},
		{"during a promotion", func(sc *scene, _ cmd) { sc.promoting(forced) }, "dropped"},
		{"during a revert", func(sc *scene, _ cmd) { sc.reverting() }, "dropped"},
		{"after a restore", func(sc *scene, _ cmd) { sc.fencing.NewerEpoch = 5 }, "dropped"},
		{"passed already", func(sc *scene, _ cmd) { sc.fencing.Epoch = 2 }, "dropped"},
	})
}

func TestTermsOfAChangeOfPledging(t *testing.T) {
	type cmd = *raftv1.ShareTransition
	p := play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return dropped(tx.changePledging(c)) },
		usual: func(sc *scene) cmd {
			sc.ownerHost.Capabilities = map[string]string{"pledges": "true"}
			to := &tarnv1.Pledging{Version: "v", ReplicaIds: []string{"s-r1", "s-r2"}}
			return &raftv1.ShareTransition{Id: "s", Pledging: &raftv1.PledgingChange{To: to, ExpectedEpoch: 1}}
		},
	}
	p.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"unknown share", func(_ *scene, c cmd) { c.Id, c.Pledging.ExpectedEpoch = "x", 0 }, "dropped"},
		{"in another epoch", func(sc *scene, _ cmd) { sc.fencing.Epoch++ }, "dropped"},
		{"after another change", func(sc *scene, _ cmd) { sc.fencing.Pledging = &tarnv1.Pledging{Version: "other"} }, "dropped"},
		{"during a promotion", func(sc *scene, _ cmd) { sc.promoting(forced) }, "dropped"},
		{"a confirmation during one", func(sc *scene, c cmd) { sc.promoting(forced); c.Pledging.To = nil }, changesShare},
	})
	isolationIs := func(want tarnv1.OnIsolation) func(*scene) bool {
		return func(sc *scene) bool { return sc.after().GetFencing().GetOnIsolation() == want }
	}
	downgraded := func(sc *scene, _ cmd) { sc.ownerHost.Capabilities = nil }
	p.effects(t, []effect[cmd]{
		{"leases stay a proof", nil, isolationIs(0)},
		{"not for an owner that has been downgraded", downgraded, isolationIs(endingIsolation)},
		{"its standing right stays", func(sc *scene, c cmd) { downgraded(sc, c); sc.fencing.OnIsolation = serveIsolated }, isolationIs(serveIsolated)},
	})
}

func TestOnlyAListedHostThatCanPledgeBindsTheOwner(t *testing.T) {
	type cmd = *tarnv1.Pledging
	binds := func(sc *scene) bool { return sc.s.Bound(sc.share, sc.target) }
	bindsNot := func(sc *scene) bool { return !binds(sc) }
	play[cmd]{
		apply: func(*txn, cmd) *Error { return nil },
		usual: func(sc *scene) cmd {
			sc.targetHost.Capabilities = map[string]string{"pledges": "true"}
			sc.fencing.Pledging = &tarnv1.Pledging{BoundIds: []string{"s-r1", "s-r2"}}
			return sc.fencing.GetPledging()
		},
	}.effects(t, []effect[cmd]{
		{"a listed one does", nil, binds},
		{"an unlisted one does not", func(_ *scene, p cmd) { p.BoundIds = []string{"s-r1"} }, bindsNot},
		{"nor does one that has been downgraded", func(sc *scene, _ cmd) { sc.targetHost.Capabilities = nil }, bindsNot},
	})
}

func TestAnOlderStateUnbindsOnlyOwnersThatMayUsePledges(t *testing.T) {
	type cmd = *tarnv1.Share
	play[cmd]{
		apply: func(tx *txn, _ cmd) *Error { tx.s.unbind(); return nil },
		usual: func(sc *scene) cmd {
			sc.ownerHost.Capabilities = map[string]string{"pledges": "true"}
			return sc.share
		},
	}.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"before version 12", func(sc *scene, _ cmd) { sc.s.minVersion = Version11 }, leavesShare},
		{"on a host without pledges", func(sc *scene, _ cmd) { sc.ownerHost.Capabilities = nil }, leavesShare},
		{"a member", func(_ *scene, s cmd) { s.GroupId, s.MemberName = "g", "m" }, leavesShare},
		{"a mirror", func(_ *scene, s cmd) { s.Mirror = &tarnv1.Mirror{} }, leavesShare},
		{"a backup", func(_ *scene, s cmd) { s.ExtraSpecs[extraspec.BackupKey] = "true" }, leavesShare},
	})
}
