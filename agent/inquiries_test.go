package agent

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// TestRetentionPreview asks a real agent with the answer to its report; the answer
// changes nothing.
func TestRetentionPreview(t *testing.T) {
	p := newPlane()
	h := newHost(t, p, newCA(t), "a")
	share, replica := ids(t)
	h.assign(active(share, replica, 1))
	h.start()
	p.await(t, replica, "writable", writable)
	root := "tank/tarn/" + replica
	for _, name := range []string{"tarn.1", "other", "tarn-user-x", "tarn.2"} {
		if err := h.storage.Snapshot(t.Context(), root+"@"+name); err != nil {
			t.Fatal(err)
		}
	}
	keep := &tarnv1.KeepPolicy{Rules: []*tarnv1.KeepRule{{UpTo: durationpb.New(time.Hour)}}}
	for _, a := range []struct {
		question *tarnv1.Inquiry
		check    func(*tarnv1.InquiryAnswer) bool
	}{
		{&tarnv1.Inquiry{Id: "policy", Question: &tarnv1.Inquiry_Retention{Retention: &tarnv1.RetentionQuestion{ReplicaId: replica, Keep: keep}}},
			func(a *tarnv1.InquiryAnswer) bool {
				r := a.GetRetention()
				return r.GetTotal() == 4 && r.GetGoing() == 0 && r.GetKeep() == "1h:all" && len(r.GetSnapshots()) == 4 &&
					r.GetSnapshots()[1].GetCauses()[0].GetReason() == tarnv1.RetentionReason_RETENTION_REASON_FOREIGN
			}},
		{&tarnv1.Inquiry{Id: "elsewhere", Question: &tarnv1.Inquiry_Retention{Retention: &tarnv1.RetentionQuestion{ReplicaId: "nobody"}}},
			func(a *tarnv1.InquiryAnswer) bool { return a.GetError() != "" && a.GetAnswer() == nil }},
		{&tarnv1.Inquiry{Id: "newer"}, func(a *tarnv1.InquiryAnswer) bool {
			return a.GetError() == "this host's agent does not know the question; upgrade it"
		}},
	} {
		answer := p.ask(t, a.question)
		if !a.check(answer) {
			t.Errorf("%s: answer %v", a.question.GetId(), answer)
		}
	}
	if list, err := h.storage.Versions(t.Context(), root); err != nil || len(list) != 4 {
		t.Errorf("afterwards %v, %v", list, err)
	}
}
