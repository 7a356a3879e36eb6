package agent

import (
	"context"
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

// AwaitInquiry ends as soon as a question is open.
func (p *plane) AwaitInquiry(ctx context.Context, _ *tarnv1.AwaitInquiryRequest) (*tarnv1.AwaitInquiryResponse, error) {
	for {
		p.mu.Lock()
		asked, changed := p.inquiry != p.announced, p.changed
		p.announced = p.inquiry
		p.mu.Unlock()
		if asked {
			return &tarnv1.AwaitInquiryResponse{Asked: true}, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func TestAQuestionWaitsForNoRegularReport(t *testing.T) {
	p := newPlane()
	h := newHost(t, p, newCA(t), "a")
	h.cfg.ReportInterval = time.Minute
	h.start()
	for _, id := range []string{"one", "two", "three"} {
		if answer := p.ask(t, &tarnv1.Inquiry{Id: id}); answer.GetId() != id {
			t.Errorf("question %s got %v", id, answer)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := p.reports[len(p.reports)-1]; last.GetSentAt().AsTime().Sub(p.reports[0].GetSentAt().AsTime()) >= 2*h.cfg.ReportInterval {
		t.Error("the questions have waited for regular reports")
	}
}
