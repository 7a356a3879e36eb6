package reconcile

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestSoftlyDeletedShareGoesInTheEnd with its copies and snapshots, and not before; one that
// was restored, or whose state comes from a backup, stays.
func TestSoftlyDeletedShareGoesInTheEnd(t *testing.T) {
	p := &player{world: newWorld(t)}
	p.addHost("a", "az1", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	p.addHost("b", "az2", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	p.addShare("s", "a", "readable", 10*time.Second)
	p.run(2 * time.Second)
	for _, err := range []error{p.replica([]string{"s", "b"}), p.snapshot([]string{"s", "one"})} {
		if err != nil {
			t.Fatal(err)
		}
	}
	p.run(3 * time.Second)
	there := func() bool { _, ok := p.fsm.View().Share("s"); return ok }
	softly := func() {
		p.must(&raftv1.Command{Verb: &raftv1.Command_SoftDeleteShare{SoftDeleteShare: &raftv1.SoftDeleteShare{Id: "s", Keep: durationpb.New(time.Minute)}}})
	}
	softly()
	p.run(50 * time.Second)
	p.must(&raftv1.Command{Verb: &raftv1.Command_RestoreShare{RestoreShare: &raftv1.RestoreShare{Id: "s"}}})
	p.run(time.Minute)
	if !there() || len(p.fsm.View().ReplicasOfShare("s")) != 2 {
		t.Fatal("a share that was restored is deleted")
	}
	softly()
	saved := p.backup()
	p.run(61 * time.Second)
	if err := p.command(&raftv1.Command{Verb: &raftv1.Command_RestoreShare{RestoreShare: &raftv1.RestoreShare{Id: "s"}}}); err == nil || !there() {
		t.Errorf("restored when its time was over: %v, there: %v", err, there())
	}
	p.run(2 * time.Minute)
	if len(p.fsm.View().ReplicasOfShare("s")) != 2 {
		t.Error("a leader deletes by a clock that it has had for five minutes")
	}
	p.run(steadyClock)
	if there() {
		t.Errorf("an hour later: %v", p.fsm.View().ReplicasOfShare("s"))
	}
	p.restore(saved)
	p.run(steadyClock + 2*time.Minute)
	if s, _ := p.fsm.View().Share("s"); !s.GetIsSoftDeleted() {
		t.Errorf("from a backup, which may not know that somebody restored it: %v", s)
	}
}
