package inquiry

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestInquiriesAreAnsweredOnce(t *testing.T) {
	asked := map[string]*atomic.Int32{"a": {}, "b": {}} // several goroutines answer at once
	ready := make(loop.Signal, 10)
	q := NewQueue(func(_ context.Context, i *tarnv1.Inquiry) *tarnv1.InquiryAnswer {
		asked[i.GetId()].Add(1)
		return &tarnv1.InquiryAnswer{Id: i.GetId()}
	}, ready)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- q.Run(ctx) }()
	q.Ask([]*tarnv1.Inquiry{{Id: "a"}, {Id: "b"}})
	<-ready
	<-ready
	q.Ask([]*tarnv1.Inquiry{{Id: "a"}, {Id: "b"}}) // the leader has not heard yet
	answers := q.Take()
	if len(answers) != 2 {
		t.Fatalf("answers %v", answers)
	}
	q.NotSent(answers, errors.New("no leader"))
	if answers = q.Take(); len(answers) != 2 {
		t.Errorf("answers that were not sent: %v", answers)
	}
	// One that is refused becomes an error, which is not asked for again, and that ends it.
	refused := connect.NewError(connect.CodeInvalidArgument, errors.New("too long"))
	answers[0].Answer = &tarnv1.InquiryAnswer_Retention{Retention: &tarnv1.RetentionPreview{}}
	q.NotSent(answers[:1], refused)
	q.Sent(answers[1:])
	q.Ask([]*tarnv1.Inquiry{{Id: answers[0].GetId()}})
	left := q.Take()
	if len(left) != 1 || left[0].GetId() != answers[0].GetId() || left[0].GetError() == "" || left[0].GetAnswer() != nil {
		t.Errorf("answers left: %v", left)
	}
	q.NotSent(left, refused)
	if left := q.Take(); len(left) != 0 {
		t.Errorf("answers left: %v", left)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if a, b := asked["a"].Load(), asked["b"].Load(); a != 1 || b != 1 {
		t.Errorf("answered %d and %d times", a, b)
	}
}
