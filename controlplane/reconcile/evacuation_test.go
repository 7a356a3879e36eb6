package reconcile

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (w *world) queueMove(host string, evacuation bool) {
	w.must(&raftv1.Command{Verb: &raftv1.Command_QueuePromotions{QueuePromotions: &raftv1.QueuePromotions{Promotions: map[string]*tarnv1.QueuedPromotion{
		w.replicaOn("s", host).GetId(): {OpId: w.id(), Epoch: w.fencing().GetEpoch(), Since: timestamppb.New(w.now), Evacuation: evacuation},
	}}}})
}

// failbackWorld has an encrypted share, whose failback to a is asked for while a is off.
func failbackWorld(t *testing.T) *world {
	w := zoneWorld(t, "a b")
	for _, h := range w.hosts {
		h.adds = &tarnv1.ReplicaReport{KeyState: tarnv1.KeyState_KEY_STATE_AVAILABLE}
	}
	w.specs = map[string]string{"tarn:encryption": "true"}
	w.addShare("s", "a", "dr", 10*time.Second)
	w.run(2 * time.Second)
	w.addReplica("s", "b")
	w.run(time.Minute)
	w.setEvacuated("a", true)
	w.queueMove("b", true)
	w.after(time.Minute, "a B")
	w.hosts["a"].cut = true
	w.run(time.Minute)
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostEvacuated{SetHostEvacuated: &raftv1.SetHostEvacuated{Id: "a", Evacuated: true, Ends: true}}})
	w.queueMove("a", false)
	return w
}

func TestFailbackWaitsForTheBootAndTheKey(t *testing.T) {
	w := failbackWorld(t)
	w.after(3*time.Minute, "a B")
	w.lead()
	w.run(time.Minute)
	w.hosts["a"].cut, w.hosts["a"].adds.KeyState = false, tarnv1.KeyState_KEY_STATE_MISSING
	w.after(time.Minute, "a B")
	w.hosts["a"].adds.KeyState = tarnv1.KeyState_KEY_STATE_AVAILABLE
	w.after(time.Minute, "A b")
	if h, _ := w.fsm.View().Host("a"); h.GetEvacuated() || h.GetEvacuationEnds() || w.replicaOn("s", "a").GetQueuedPromotion() != nil {
		t.Errorf("the host is %v, its replica %v", h, w.replicaOn("s", "a"))
	}
}

func TestFailbackIsGivenUp(t *testing.T) {
	for says, meanwhile := range map[string]func(*world){
		"its host is down": func(w *world) { w.run(bootPatience) },
		"is evacuated":     func(w *world) { w.setEvacuated("a", true) },
		"copy the key file": func(w *world) {
			w.hosts["a"].cut, w.hosts["a"].adds.KeyState = false, tarnv1.KeyState_KEY_STATE_MISSING
			w.run(bootTime)
		},
	} {
		w := failbackWorld(t)
		meanwhile(w)
		w.run(5 * time.Second)
		w.hosts["a"].cut, w.hosts["a"].adds.KeyState = false, tarnv1.KeyState_KEY_STATE_AVAILABLE
		if w.after(time.Minute, "a B"); !strings.Contains(w.replicaOn("s", "a").GetQueuedPromotion().GetFailure(), says) || w.told("has not moved the share") != 1 {
			t.Errorf("it has %v, want %q", w.replicaOn("s", "a").GetQueuedPromotion(), says)
		}
	}
}
