package raftfsm

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestOutboxLivesAsLongAsItsReceivers(t *testing.T) {
	n := newNode(t)
	n.do(&raftv1.InitCluster{ClusterId: "c"})
	n.do(&raftv1.SetCommandVersion{Version: Version8})
	if n.try(&raftv1.Outbox{}).Err == nil {
		t.Error("an outbox without a receiver")
	}
	add := func(name string) {
		n.do(&raftv1.ReceiverRecord{Url: "url", Receiver: &tarnv1.Receiver{Id: name, Name: name, Kind: tarnv1.ReceiverKind_RECEIVER_KIND_MAIL}})
	}
	add("a")
	next := &raftv1.Outbox{Revision: n.f.View().Outbox().GetRevision(), Messages: []*tarnv1.Notification{{Id: "m"}}}
	n.do(next)
	if n.try(next).Err == nil {
		t.Error("a stale revision replaced the outbox")
	}
	add("b")
	n.do(&raftv1.DeleteReceiver{Id: "a"})
	v := restored(t, dump(t, n.f.View())).View()
	if r, _ := v.Receiver("b"); r.GetUrl() != "url" || len(v.Receivers()) != 1 || len(v.Outbox().GetMessages()) != 1 {
		t.Errorf("restored: %v, %v", v.Receivers(), v.Outbox())
	}
	n.do(&raftv1.DeleteReceiver{Id: "b"})
	if n.f.View().Outbox() != nil {
		t.Error("the outbox outlives the last receiver")
	}
}
