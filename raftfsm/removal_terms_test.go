package raftfsm

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (sc *scene) withOrder(o *tarnv1.PurgeOrder) { mutable(sc.own, &sc.s.removals).put(o) }

func (sc *scene) withLoss() {
	sc.share.Losses = []*tarnv1.Loss{{ReplicaId: "s-r2", Report: someLoss()}}
}

func hasLoss(sc *scene) bool   { return len(sc.after().GetLosses()) > 0 }
func hasNoLoss(sc *scene) bool { return !hasLoss(sc) }

func TestTermsOfAForcedDeletion(t *testing.T) {
	type cmd = *tarnv1.Replica
	order := func(sc *scene) *tarnv1.PurgeOrder { o, _ := sc.s.Removal("s-r1"); return o }
	staysOrphan := func(sc *scene) bool { return order(sc) == nil }
	reserves := func(sc *scene) bool { return order(sc).GetServiceAddress() != "" }
	frees := func(sc *scene) bool { return !staysOrphan(sc) && !reserves(sc) }
	pledging := func(sc *scene, _ cmd) { sc.fencing.Pledging = &tarnv1.Pledging{} }
	standing := func(sc *scene, _ cmd) { sc.fencing.OnIsolation = tarnv1.OnIsolation_ON_ISOLATION_SERVE }
	play[cmd]{
		apply: func(tx *txn, r cmd) *Error { tx.orderRemoval(r); return nil },
		usual: func(sc *scene) cmd {
			sc.share.ServiceAddress = &tarnv1.ServiceAddress{Address: "192.0.2.9"}
			return sc.owner
		},
	}.effects(t, []effect[cmd]{
		{"an address that ends with a lease is free", nil, frees},
		{"one that pledges keep is reserved", pledging, reserves},
		{"also in a share network", func(sc *scene, r cmd) { pledging(sc, r); sc.share.ShareNetworkId = "n" }, reserves},
		{"so is one with a standing right", standing, reserves},
		{"that was not before version 13", func(sc *scene, r cmd) { standing(sc, r); sc.s.minVersion = Version12 }, frees},
		{"the first was", func(sc *scene, r cmd) { pledging(sc, r); sc.s.minVersion = Version12 }, reserves},
		{"but not in a share network", func(sc *scene, r cmd) { pledging(sc, r); sc.s.minVersion, sc.share.ShareNetworkId = Version12, "n" }, frees},
		{"there were no orders before version 7", func(sc *scene, _ cmd) { sc.s.minVersion = Version7 - 1 }, staysOrphan},
		{"a dataset that is being adopted stays", func(_ *scene, r cmd) { r.Status = tarnv1.Status_STATUS_MANAGE_STARTING }, staysOrphan},
		{"so does one that is given back", func(_ *scene, r cmd) { r.Status = tarnv1.Status_STATUS_UNMANAGE_STARTING }, staysOrphan},
		{"so does one after a restore", func(sc *scene, _ cmd) { sc.fencing.NewerEpoch = 5 }, staysOrphan},
		{"so does one without a share", func(_ *scene, r cmd) { r.ShareId = "gone" }, staysOrphan},
	})
}

func TestTermsOfPurgingAnUnknownReplica(t *testing.T) {
	type cmd = *tarnv1.PurgeOrder
	p := play[cmd]{
		apply: func(tx *txn, o cmd) *Error { return refusalOf(tx.purgeUnknown(&raftv1.PurgeUnknownReplica{Order: o})) },
		usual: func(sc *scene) cmd {
			return &tarnv1.PurgeOrder{ReplicaId: "old", ShareId: "s", Pool: "tank", HostId: sc.ownerHost.GetId(), Reason: "new"}
		},
	}
	unknown := func(dismissedBy string) func(*scene, cmd) {
		return func(sc *scene, _ cmd) {
			sc.fencing.UnknownReplicas = []*tarnv1.UnknownReplica{{ReplicaId: "old", DismissedBy: dismissedBy}}
		}
	}
	p.variants(t, []variant[cmd]{
		{"as usual", nil, leavesShare},
		{"no replica", func(_ *scene, o cmd) { o.ReplicaId = "" }, "must be set"},
		{"no share", func(_ *scene, o cmd) { o.ShareId = "" }, "must be named"},
		{"no pool", func(_ *scene, o cmd) { o.Pool = "" }, "must be named"},
		{"a long reason", func(_ *scene, o cmd) { o.Reason = strings.Repeat("x", maxDescription+1) }, "reason: "},
		{"unknown host", func(_ *scene, o cmd) { o.HostId = "x" }, "host_id: "},
		{"a known replica", func(_ *scene, o cmd) { o.ReplicaId = "s-r2" }, "delete it instead"},
		{"before a decision", unknown(""), "waits for a decision"},
		{"after it", unknown("ann"), leavesShare},
		{"on a second host", func(sc *scene, _ cmd) { sc.withOrder(&tarnv1.PurgeOrder{ReplicaId: "old", HostId: "x"}) }, "being destroyed"},
	})
	earlier := func(keepUnsent bool) func(*scene, cmd) {
		return func(sc *scene, o cmd) {
			sc.withOrder(&tarnv1.PurgeOrder{ReplicaId: "old", HostId: o.GetHostId(), KeepUnsent: keepUnsent, Reason: "earlier"})
		}
	}
	hasReason := func(want string) func(*scene) bool {
		return func(sc *scene) bool { o, _ := sc.s.Removal("old"); return o.GetReason() == want }
	}
	p.effects(t, []effect[cmd]{
		{"it is ordered", nil, hasReason("new")},
		{"a repetition changes nothing", earlier(false), hasReason("earlier")},
		{"it replaces an order that keeps unsent data", earlier(true), hasReason("new")},
	})
}

func TestTermsOfTheEndOfARemoval(t *testing.T) {
	type cmd = *tarnv1.PurgeOrder
	play[cmd]{
		apply: func(tx *txn, _ cmd) *Error {
			return dropped(tx.endRemoval(&raftv1.RemovalTransition{ReplicaId: "s-r2"}))
		},
		usual: func(sc *scene) cmd {
			o := &tarnv1.PurgeOrder{ReplicaId: "s-r2", ShareId: "s", HostId: sc.targetHost.GetId()}
			sc.withLoss()
			sc.withOrder(o)
			return o
		},
	}.effects(t, []effect[cmd]{
		{"the loss ends with its data", nil, hasNoLoss},
		{"it stays if they may have been kept", func(_ *scene, o cmd) { o.KeepUnsent = true }, hasLoss},
	})
}

func TestTermsOfPurgingADivergentCopy(t *testing.T) {
	type cmd = *tarnv1.PurgeOrder
	usual := func(sc *scene) cmd {
		sc.withLoss()
		sc.target.DivergentCopies = []*tarnv1.DivergentCopy{{Guid: 7}}
		return &tarnv1.PurgeOrder{Guid: 7, Dataset: "tank/aside", HostId: sc.targetHost.GetId(), ShareId: "s", ReplicaId: "s-r2", Epoch: 1}
	}
	order := func(tx *txn, o cmd) *Error {
		return refusalOf(tx.purgeDivergentCopy(&raftv1.PurgeDivergentCopy{Order: o}))
	}
	full := func(sc *scene, _ cmd) {
		sc.targetHost.Purges = slices.Repeat([]*tarnv1.PurgeOrder{{Guid: 1}}, maxPurges)
	}
	play[cmd]{usual, order}.variants(t, []variant[cmd]{
		{"as usual", nil, leavesShare},
		{"no GUID", func(_ *scene, o cmd) { o.Guid = 0 }, "guid: must be set"},
		{"no dataset", func(_ *scene, o cmd) { o.Dataset = "" }, "dataset: "},
		{"a long reason", func(_ *scene, o cmd) { o.Reason = strings.Repeat("x", maxDescription+1) }, "reason: "},
		{"unknown host", func(_ *scene, o cmd) { o.HostId = "x" }, "host_id: "},
		{"an unlisted copy", func(_ *scene, o cmd) { o.Guid = 8 }, "list them again"},
		{"one of a deleted replica", func(_ *scene, o cmd) { o.Guid, o.ReplicaId = 8, "gone" }, leavesShare},
		{"one on a former host", func(sc *scene, o cmd) { o.Guid, o.HostId = 8, sc.ownerHost.GetId() }, leavesShare},
		{"too many", full, "wait on host"},
		{"the same, repeated", func(sc *scene, o cmd) { full(sc, o); o.Guid = 1 }, leavesShare},
	})
	isListed := func(sc *scene) bool { r, _ := sc.s.Replica("s-r2"); return hasCopy(r, 7) }
	play[cmd]{usual, func(tx *txn, o cmd) *Error {
		if err := order(tx, o); err != nil {
			return err
		}
		return dropped(tx.endPurge(&raftv1.PurgeTransition{HostId: o.GetHostId(), Guid: o.GetGuid()}))
	}}.effects(t, []effect[cmd]{
		{"the copy and its loss go", nil, func(sc *scene) bool { return !isListed(sc) && hasNoLoss(sc) }},
		{"a namesake on another host stays", func(sc *scene, o cmd) { o.HostId = sc.ownerHost.GetId() }, isListed},
		{"a replica that no longer lists it stays as it is", func(sc *scene, o cmd) {
			sc.target.DivergentCopies, sc.targetHost.Purges = nil, []*tarnv1.PurgeOrder{o}
		}, func(sc *scene) bool { r, _ := sc.s.Replica("s-r2"); return r == sc.target }},
		{"the loss of another epoch stays", func(_ *scene, o cmd) { o.Epoch = 2 }, hasLoss},
		{"so does one of an unknown epoch", func(sc *scene, o cmd) { o.Epoch, sc.share.Losses[0].Report.EpochFrom = 0, 0 }, hasLoss},
		{"so does that of another replica", func(sc *scene, _ cmd) { sc.share.Losses[0].ReplicaId = "s-r1" }, hasLoss},
	})
}

func TestOnlyTheReportsOfItsEpochBelongToALoss(t *testing.T) {
	s := &tarnv1.Share{Promotions: []*tarnv1.Promotion{{}, {Loss: &tarnv1.LossReport{EpochTo: 2}}, {Loss: &tarnv1.LossReport{EpochTo: 3}}}}
	if got := reportsOf(s, 2); len(got) != 1 || got[0].GetEpochTo() != 2 || len(reportsOf(s, 0)) > 0 {
		t.Error(got)
	}
}

func TestHoldsLoss(t *testing.T) {
	kept := timestamppb.New(epochStart)
	earlier := timestamppb.New(epochStart.Add(-time.Second))
	for _, c := range []struct {
		discarded bool
		epoch     uint64
		created   *timestamppb.Timestamp
		want      bool
	}{{false, 3, earlier, true}, {false, 2, kept, false}, {true, 2, kept, true}, {true, 2, earlier, false}} {
		l := &tarnv1.Loss{Discarded: c.discarded, Report: &tarnv1.LossReport{EpochFrom: 3, KeptCreatedAt: kept}}
		if HoldsLoss(&tarnv1.DivergentCopy{Epoch: c.epoch, CreatedAt: c.created}, l) != c.want {
			t.Errorf("%+v", c)
		}
	}
}

func TestOnlyPinsThatHaveEndedGo(t *testing.T) {
	type cmd = *raftv1.PinSnapshots
	play[cmd]{
		apply: (*txn).pinSnapshots,
		usual: func(sc *scene) cmd {
			later := timestamppb.New(sc.now.AsTime().Add(time.Hour))
			sc.target.Pins = []*tarnv1.Pin{{}, {Until: later}, {Until: timestamppb.New(epochStart)}}
			return &raftv1.PinSnapshots{ReplicaId: "s-r2"}
		},
	}.effects(t, []effect[cmd]{{"two stay", nil, func(sc *scene) bool { r, _ := sc.s.Replica("s-r2"); return len(r.GetPins()) == 2 }}})
}

func TestOnlyAnUncheckedLossIsStated(t *testing.T) {
	type cmd = *raftv1.ShareTransition
	play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return dropped(tx.stateLoss(c)) },
		usual: func(sc *scene) cmd {
			sc.share.UncheckedLosses = []*tarnv1.Loss{{ReplicaId: "s-r2", Report: &tarnv1.LossReport{EpochTo: 2}}}
			return &raftv1.ShareTransition{Id: "s", StateLossEpoch: 2}
		},
	}.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"one that has been voided meanwhile", func(sc *scene, _ cmd) { sc.share.UncheckedLosses = nil }, "is dropped"},
	})
}

func TestVerdictOnAMembersLossIsItsGroups(t *testing.T) {
	type cmd = *tarnv1.Share
	var group cmd
	isNoted := func(sc *scene) bool {
		after, _ := sc.s.Share("g")
		return after.GetFencing().GetLoss().GetVerdict() == tarnv1.LossVerdict_LOSS_VERDICT_CERTAIN
	}
	isUntouched := func(sc *scene) bool { after, _ := sc.s.Share("g"); return after == group }
	play[cmd]{
		usual: func(sc *scene) cmd {
			sc.withLoss()
			sc.share.GroupId, sc.share.MemberName = "g", "m"
			group = &tarnv1.Share{Id: "g", Losses: []*tarnv1.Loss{{Report: someLoss()}}, Fencing: &tarnv1.Fencing{Loss: someLoss()}}
			return group
		},
		apply: func(tx *txn, group cmd) *Error {
			mutable(tx.own, &tx.s.shares).put(group)
			member, _ := tx.s.Share("s")
			all := func(*tarnv1.Loss) bool { return true }
			tx.endLosses(member, all, all)
			return nil
		},
	}.effects(t, []effect[cmd]{
		{"as usual", nil, isNoted},
		{"not in 0.9", func(sc *scene, _ cmd) { sc.s.minVersion = Version14 }, isUntouched},
		{"not for a share that is no member", func(sc *scene, _ cmd) { sc.share.MemberName = "" }, isUntouched},
		{"not if the group has no such loss", func(_ *scene, group cmd) { group.Losses = nil }, isUntouched},
	})
}

func TestOnlyTheRetiredReplicaGetsARemovalCheck(t *testing.T) {
	n := world(t)
	n.replicated("s", "readable")
	sc := newScene(n.f.View().state)
	sc.putReplica(&tarnv1.Replica{Id: "s-r3", ShareId: "s", Status: deleting})
	if _, err := sc.retire(sc.share, sc.target, false); err != nil {
		t.Fatal(err)
	}
	for id, want := range map[string]bool{"s-r1": false, "s-r2": true, "s-r3": false} {
		if r, _ := sc.s.Replica(id); (r.GetRemovalCheck() != nil) != want {
			t.Errorf("%s has one: %t", id, !want)
		}
	}
}

func TestTermsOfRetiringAReplica(t *testing.T) {
	type cmd = *raftv1.DeleteReplica
	isRecorded := func(sc *scene) bool { _, ok := sc.s.Replica("s-r2"); return ok }
	isGone := func(sc *scene) bool { return !isRecorded(sc) }
	play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return refusalOf(tx.deleteReplica(c)) },
		usual: func(*scene) cmd { return &raftv1.DeleteReplica{Id: "s-r2", Automatic: true} },
	}.effects(t, []effect[cmd]{
		{"its record waits for the check", nil, isRecorded},
		{"that of an off-site copy goes at once", func(sc *scene, _ cmd) { sc.target.Offsite = &tarnv1.Offsite{} }, isGone},
		{"so does that of an orphan", func(_ *scene, c cmd) { c.Force = true }, isGone},
		{"unless a mirror still names it", func(sc *scene, c cmd) {
			sc.share.Mirror = &tarnv1.Mirror{Slots: []*tarnv1.MirrorSlot{
				{ReplicaId: "s-r1", State: SlotComplete},
				{ReplicaId: "s-r2", State: SlotLeaving},
			}}
			c.Force = true
		}, isRecorded},
	})
}

func TestAReinstatedReplicaGetsTheSnapshotsThatItLacks(t *testing.T) {
	type cmd = *tarnv1.Replica
	adds := func(sc *scene) bool { _, ok := sc.s.SnapshotInstance(derivedID("snap", "s-r2")); return ok }
	addsNone := func(sc *scene) bool { return !adds(sc) }
	play[cmd]{
		apply: (*txn).reinstate,
		usual: func(sc *scene) cmd { return sc.target },
	}.effects(t, []effect[cmd]{
		{"a new one is added", func(sc *scene, _ cmd) { sc.withSnapshot(7, 0) }, adds},
		{"not one that it has", func(sc *scene, _ cmd) { sc.withSnapshot(7, available) }, addsNone},
		{"nor one that is being deleted", func(sc *scene, _ cmd) { sc.withSnapshot(7, 0).Deleting = true }, addsNone},
	})
}

func TestTheIDOfAReplicaOrAnOrderIsNotFree(t *testing.T) {
	n := world(t)
	n.replicated("s", "readable")
	sc := newScene(n.f.View().state)
	sc.withOrder(&tarnv1.PurgeOrder{ReplicaId: "old"})
	for id, want := range map[string]bool{"s-r1": false, "old": false, "new": true} {
		if sc.s.IsFreeID(id) != want {
			t.Errorf("%s is free: %t", id, !want)
		}
	}
}

func TestOnlyAReservedAddressKeepsAHost(t *testing.T) {
	type cmd = *tarnv1.PurgeOrder
	play[cmd]{
		apply: func(tx *txn, o cmd) *Error { return tx.checkNoAddressOn(&tarnv1.Host{Id: o.GetHostId()}) },
		usual: func(sc *scene) cmd {
			o := &tarnv1.PurgeOrder{ReplicaId: "old", HostId: sc.ownerHost.GetId()}
			sc.withOrder(o)
			return o
		},
	}.variants(t, []variant[cmd]{
		{"an order without one", nil, leavesShare},
		{"the share's address", func(_ *scene, o cmd) { o.ServiceAddress = "192.0.2.9" }, "answer at 192.0.2.9,"},
		{"a former one", func(_ *scene, o cmd) { o.FormerAddresses = []string{"192.0.2.8"} }, "answer at 192.0.2.8,"},
	})
}

func TestRemovalOrdersAreBounded(t *testing.T) {
	n := world(t)
	n.replicated("s", "readable")
	sc := newScene(n.f.View().state)
	hostID := sc.targetHost.GetId()
	for i := range maxRemovals {
		sc.withOrder(&tarnv1.PurgeOrder{ReplicaId: strconv.Itoa(i), HostId: hostID, KeepUnsent: true})
	}
	if sc.mayOrder(sc.share, sc.target) {
		t.Error("a forced deletion gets one more order")
	}
	for id, accepted := range map[string]bool{"new": false, "0": true} {
		asked := &tarnv1.PurgeOrder{ReplicaId: id, ShareId: "s", Pool: "tank", HostId: hostID}
		if _, err := sc.purgeUnknown(&raftv1.PurgeUnknownReplica{Order: asked}); (err == nil) != accepted {
			t.Errorf("purging %s: %v", id, err)
		}
	}
}
