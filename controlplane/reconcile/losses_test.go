package reconcile

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// loseA cuts host a off, and lets b take the share s over.
func (w *world) loseA() {
	w.t.Helper()
	w.detailed, w.hosts["a"].cut = true, true
	w.run(time.Minute)
	if res := w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0); res.Err != nil {
		w.t.Fatalf("%v", res.Err)
	}
	w.run(time.Minute)
	if w.ownerHost(w.group()) != "b" {
		w.t.Fatalf("not promoted: %v", w.fencing())
	}
}

func (w *world) bringBackA() {
	w.hosts["a"].cut = false
	w.run(time.Minute)
}

// stopAtCopy returns the word of a's agent that b has all writes of the share s.
func (w *world) stopAtCopy() *tarnv1.CleanStop {
	stop := &tarnv1.CleanStop{Epoch: 1, HeadGuid: w.hosts["b"].data["s-b"].head(), SessionId: w.hosts["a"].session}
	w.hosts["b"].adds = &tarnv1.ReplicaReport{SourceStop: stop}
	return stop
}

func TestLossOfAnIdleShareBeginsWhenItsCopyWasLastEqual(t *testing.T) {
	for name, w := range map[string]*world{"share": two(t), "group": groupWorld(t, "ann", "bob")} {
		w.run(10 * time.Minute)
		silent := w.now
		plan := Foresee(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), w.replicaOn("s", "b"))
		w.loseA()
		for _, l := range []*tarnv1.LossReport{plan.Loss, w.group().GetLosses()[0].GetReport()} {
			if early := silent.Sub(l.GetKeptCreatedAt().AsTime()); early < 0 || early > 10*time.Second {
				t.Errorf("%s: the loss begins %s before the host fell silent", name, early)
			}
		}
	}
}

func TestGroupsLossBeginsWithTheEarliestOfItsMembers(t *testing.T) {
	loss := func(age time.Duration, from int64) *tarnv1.LossReport {
		return &tarnv1.LossReport{KeptAge: durationOf(age), KeptCreatedAt: timestamppb.New(time.Unix(from, 0))}
	}
	got := two(t).fsm.View().WorseLoss(loss(time.Hour, 200), loss(time.Minute, 100), &tarnv1.Share{Name: "ann"})
	if got.GetKeptAge().AsDuration() != time.Hour || got.GetKeptCreatedAt().GetSeconds() != 100 || got.GetMember() != "ann" {
		t.Errorf("the group has lost %v", got)
	}
}

func TestCleanStopIsALossOnlyIfItsHostCannotConfirmIt(t *testing.T) {
	for name, c := range map[string]struct {
		afterwards func(*world)
		losses     int
	}{
		"returns unchanged": {(*world).bringBackA, 0},
		"has served again": {func(w *world) {
			w.hosts["a"].data["s-a"].dirty = true
			w.bringBackA()
		}, 1},
		"returns without its dataset": {func(w *world) {
			delete(w.hosts["a"].data, "s-a")
			w.bringBackA()
		}, 1},
		"is deleted": {func(w *world) {
			w.must(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{Id: "s-a", Force: true}}})
			w.run(time.Minute)
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			w := two(t)
			w.stopAtCopy()
			w.loseA()
			if s := w.group(); len(s.GetLosses()) != 0 || len(s.GetUncheckedLosses()) != 1 || w.fencing().GetFsidEpoch() != 0 {
				t.Fatalf("after the takeover: %v", s)
			}
			c.afterwards(w)
			s := w.group()
			if len(s.GetLosses()) != c.losses || len(s.GetUncheckedLosses()) != 0 || w.fencing().GetLoss().GetAfterCleanStop() != (c.losses == 0) {
				t.Errorf("in the end: %v", s)
			}
		})
	}
}

func TestOutdatedCleanStopDoesNotCount(t *testing.T) {
	for name, change := range map[string]func(*tarnv1.CleanStop){
		"the copy lacks the last snapshot": func(s *tarnv1.CleanStop) { s.HeadGuid++ },
		"another agent has registered":     func(s *tarnv1.CleanStop) { s.SessionId = "earlier" },
		"of an earlier owner":              func(s *tarnv1.CleanStop) { s.Epoch = 0 },
	} {
		w := two(t)
		change(w.stopAtCopy())
		w.loseA()
		if s := w.group(); len(s.GetLosses()) != 1 || w.fencing().GetFsidEpoch() == 0 {
			t.Errorf("%s: %v", name, s)
		}
	}
}

func TestGroupsLossNamesEachMemberWithItsOwnCopy(t *testing.T) {
	w := groupWorld(t, "ann", "bob", "eve")
	w.loseA()
	want := map[string]bool{}
	for _, m := range w.fsm.View().MembersOf(w.group())[:2] {
		want[m.GetName()] = true
		w.hosts["a"].data[m.GetLosses()[0].GetReplicaId()].dirty = true
	}
	w.bringBackA()
	l := w.fsm.View().ExpandShare(w.group()).GetLosses()[0]
	if l.GetDivergentCopy() != nil || len(l.GetMembers()) != len(want) {
		t.Fatalf("the group has lost %v", l)
	}
	for _, m := range l.GetMembers() {
		if !want[m.GetReport().GetMember()] || m.GetDivergentCopy() == nil {
			t.Errorf("a member has lost %v", m)
		}
	}
}

func TestExactLossIsNoneIfTheFinalSnapshotHadNoChange(t *testing.T) {
	for _, written := range []bool{false, true} {
		w := two(t)
		a := w.hosts["a"].data["s-a"]
		w.hosts["b"].alone = true
		w.must(&raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{
			Id: "s-b", OpId: "op", Mode: tarnv1.PromotionMode_PROMOTION_MODE_FORCED, Consent: &tarnv1.Consent{}, ExpectedEpoch: 1,
		}}})
		w.run(time.Minute)
		s := w.group()
		if len(s.GetLosses()) != 1 || s.GetLosses()[0].GetReport().GetBound() != "exact" || w.fsm.View().IsCertain(s, s.GetLosses()[0]) {
			t.Fatalf("before the former owner has compared: %v", s)
		}
		if w.detailed, w.hosts["b"].alone = true, false; written {
			a.aside = 1
		}
		w.run(time.Minute)
		if s = w.group(); (len(s.GetLosses()) == 1) != written || written && !w.fsm.View().IsCertain(s, s.GetLosses()[0]) {
			t.Errorf("written %v: the losses are %v", written, s.GetLosses())
		}
	}
}

func TestFailoverBackCountsFromTheSuccessorsActivation(t *testing.T) {
	w := two(t)
	w.loseA()
	activated := w.fencing().GetLineage()[1].GetAt().AsTime()
	w.run(time.Hour)
	w.hosts["b"].cut = true
	w.soft.Report(&tarnv1.ReportRequest{
		HostId: "a", SessionId: w.hosts["a"].session, Sequence: w.hosts["a"].seq + 1, Full: true,
		Replicas: []*tarnv1.ReplicaReport{{ReplicaId: "s-a", ShareId: "s", ObservedEpoch: 1, HeadGuid: 7, HeadCreatedAt: timestamppb.New(w.now)}},
	}, w.now)
	seen := w.soft.Snapshot(w.now, w.leases)
	loss := Foresee(w.policy, w.fsm.View(), seen, w.replicaOn("s", "a")).Loss
	if !loss.GetKeptCreatedAt().AsTime().Equal(activated) || loss.GetKeptAge().AsDuration() < time.Hour {
		t.Errorf("the successor has served since %s, and the plan loses %v", activated, loss)
	}
}

func TestCopyThatMeasuresNoLagLeavesInSync(t *testing.T) {
	w := two(t)
	w.hosts["b"].cut = true
	w.lead()
	for range 60 {
		w.hosts["b"].seq++
		w.soft.Report(&tarnv1.ReportRequest{
			HostId: "b", SessionId: w.hosts["b"].session, Sequence: w.hosts["b"].seq, Full: true,
			Replicas: []*tarnv1.ReplicaReport{{ReplicaId: "s-b", ShareId: "s"}},
		}, w.now)
		w.run(time.Second)
	}
	if r := w.replicaOn("s", "b"); r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
		t.Errorf("after a minute without a lag: %v", r)
	}
}

func TestPromotionShowsTheVerdictOnItsLoss(t *testing.T) {
	verdict := func(w *world) tarnv1.LossVerdict {
		all := w.group().GetPromotions()
		return w.fsm.View().Verdict(w.group(), raftfsm.LossOf(w.group(), all[len(all)-1]))
	}
	for written, want := range map[bool]tarnv1.LossVerdict{false: tarnv1.LossVerdict_LOSS_VERDICT_NONE, true: tarnv1.LossVerdict_LOSS_VERDICT_CERTAIN} {
		w := two(t)
		if w.loseA(); verdict(w) != tarnv1.LossVerdict_LOSS_VERDICT_UNKNOWN {
			t.Errorf("while its former host is away: %v", verdict(w))
		}
		w.hosts["a"].data["s-a"].dirty = written
		if w.bringBackA(); verdict(w) != want {
			t.Errorf("written %t: %v", written, verdict(w))
		}
	}
}

func TestCopyOfAnEarlierRevertHoldsNoLoss(t *testing.T) {
	l := &tarnv1.Loss{ReplicaId: "a", Report: &tarnv1.LossReport{EpochFrom: 2, EpochTo: 3}}
	for _, c := range []struct {
		epoch  uint64
		reason tarnv1.DivergentReason
		want   bool
	}{
		{1, tarnv1.DivergentReason_DIVERGENT_REASON_REVERT, false},
		{1, tarnv1.DivergentReason_DIVERGENT_REASON_FAILOVER, true},
		{2, tarnv1.DivergentReason_DIVERGENT_REASON_REVERT, true},
	} {
		if got := mayHold(&tarnv1.DivergentCopy{Epoch: c.epoch, Reason: c.reason}, l, lossBounds{revert: 2}); got != c.want {
			t.Errorf("%+v: %t", c, got)
		}
	}
}

func TestAcknowledgedLossOfAMemberStaysCertain(t *testing.T) {
	w := groupWorld(t, "ann", "bob")
	w.loseA()
	ann := w.fsm.View().MembersOf(w.group())[0]
	w.hosts["a"].data[ann.GetLosses()[0].GetReplicaId()].dirty = true
	w.bringBackA()
	w.must(&raftv1.Command{Verb: &raftv1.Command_AcknowledgeLoss{AcknowledgeLoss: &raftv1.AcknowledgeLoss{ShareId: "s", Epoch: w.fencing().GetEpoch()}}})
	w.run(time.Minute)
	all := w.group().GetPromotions()
	if len(w.group().GetLosses()) > 0 || !w.fsm.View().IsCertain(w.group(), raftfsm.LossOf(w.group(), all[len(all)-1])) {
		t.Errorf("%v", w.group())
	}
}
