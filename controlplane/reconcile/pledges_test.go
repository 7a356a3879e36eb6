package reconcile

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// pledgingWorld is standbyWorld with a copy on b. Tests set the PledgeReports of its hosts.
func pledgingWorld(t *testing.T) *world {
	w := standbyWorld(t, "b")
	w.run(10 * time.Second)
	for _, h := range w.hosts {
		h.confirmsNothing = true
	}
	return w
}

func (w *world) pledging() *tarnv1.Pledging {
	share, _ := w.fsm.View().Share("s")
	return share.GetFencing().GetPledging()
}

// reportsPledge lets a host send a PledgeReport for a minute.
func (w *world) reportsPledge(host string, said *tarnv1.PledgeReport) {
	w.hosts[host].adds = &tarnv1.ReplicaReport{Pledge: said}
	w.run(time.Minute)
}

func TestFailoverWaitsForPledges(t *testing.T) {
	w := pledgingWorld(t)
	w.hosts["a"].cut = true
	w.reportsPledge("b", &tarnv1.PledgeReport{Runs: true, OwnerServes: true})
	if _, share := w.judge(); !MayBeWritten(share) || w.ownerOf("s") != "a" {
		t.Fatal("a failover began although the copy hears the owner")
	}
	w.reportsPledge("b", nil)
	if _, share := w.judge(); !share.GetFencing().GetSealed() || w.ownerOf("s") != "a" {
		t.Fatalf("before the end of the pledges: %v", share.GetFencing())
	}
	if w.reportsPledge("b", &tarnv1.PledgeReport{Ended: true}); w.ownerOf("s") != "b" {
		t.Error("no failover after the end of the pledges")
	}
}

func TestLossCountsWritesUnderPledges(t *testing.T) {
	w := pledgingWorld(t)
	w.hosts["a"].cut = true
	for range 10 {
		w.reportsPledge("b", &tarnv1.PledgeReport{Runs: true, OwnerServes: true})
	}
	w.reportsPledge("b", &tarnv1.PledgeReport{Ended: true, Ago: durationpb.New(time.Minute)})
	_, share := w.judge()
	if why := FailoverBlocked(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), share); !strings.Contains(why, "allows 5m") {
		t.Errorf("the share is on %s: %q", w.ownerOf("s"), why)
	}
}

func TestNewCopyIsBoundBeforeItCounts(t *testing.T) {
	for _, confirms := range []bool{false, true} {
		w := pledgingWorld(t)
		old := w.pledging().GetVersion()
		w.setAdmin("c", enabled)
		w.addReplica("s", "c")
		w.reportsPledge("a", &tarnv1.PledgeReport{Versions: []string{old}})
		versions := []string{w.pledging().GetVersion(), old}
		if confirms {
			versions = versions[:1]
		}
		w.reportsPledge("a", &tarnv1.PledgeReport{Versions: versions})
		inSync := w.replicaOn("s", "c").GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC
		w.hosts["a"].cut = true
		w.promote("s", "c", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, time.Hour)
		if w.reportsPledge("c", &tarnv1.PledgeReport{Ended: true}); inSync != confirms || (w.ownerOf("s") == "c") != confirms {
			t.Errorf("confirmed %v: in sync %v, active on %s", confirms, inSync, w.ownerOf("s"))
		}
	}
}

// TestSilentHostWithoutFlagsHoldsUpNothing: Apply does not bind the copy on a host whose stored record lacks the flag.
func TestSilentHostWithoutFlagsHoldsUpNothing(t *testing.T) {
	w := standbyWorld(t, "b", "c")
	w.setCapability("b", "pledges", "")
	w.hosts["b"].cut = true
	w.run(time.Minute)
	proposed := len(w.log)
	if w.run(time.Minute); len(w.log) > proposed+2 { // checkpoints
		t.Errorf("the leader goes on proposing: %v", w.log[proposed:])
	}
	w.hosts["a"].cut = true
	if w.run(time.Minute); w.ownerOf("s") != "c" {
		t.Errorf("active on %s, with %v", w.ownerOf("s"), w.pledging())
	}
}

type bufferSink struct{ bytes.Buffer }

func (*bufferSink) ID() string    { return "" }
func (*bufferSink) Cancel() error { return nil }
func (*bufferSink) Close() error  { return nil }

func TestRecoveredLogBindsNoCopy(t *testing.T) {
	w, sink := pledgingWorld(t), &bufferSink{}
	state, err := raftfsm.Surviving{FSM: w.fsm}.Snapshot()
	if err = errors.Join(err, state.Persist(sink), w.fsm.Restore(sink)); err != nil {
		t.Fatal(err)
	}
	if w.reportsPledge("a", &tarnv1.PledgeReport{Versions: []string{"lost"}}); len(w.pledging().GetBoundIds()) > 0 {
		t.Fatalf("while the owner has a lost list: %v", w.pledging())
	}
	if w.reportsPledge("a", &tarnv1.PledgeReport{Versions: []string{w.pledging().GetVersion()}}); len(w.pledging().GetBoundIds()) != 2 {
		t.Errorf("after its confirmation: %v", w.pledging())
	}
}
