package reconcile

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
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
