package inquiry

import (
	"context"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// maxOpen limits the inquiries that are queued or whose answer is not yet delivered.
	maxOpen = 64
	// answerTimeout bounds how long one answer may take. No caller waits longer.
	answerTimeout = 5 * time.Minute
	// answersAtOnce lets the questions about other pools pass one that hangs.
	answersAtOnce = 4
)

// Queue queues the leader's read-only questions about this host, and answers them.
// Safe for concurrent use.
type Queue struct {
	answer func(context.Context, *tarnv1.Inquiry) *tarnv1.InquiryAnswer
	ready  loop.Signal // there is an answer to send
	kick   loop.Signal

	mu    sync.Mutex
	known map[string]bool // by id: waiting, being answered, or answer not yet sent
	queue []*tarnv1.Inquiry
	done  []*tarnv1.InquiryAnswer
}

// NewQueue sends ready whenever an answer waits for a report.
func NewQueue(answer func(context.Context, *tarnv1.Inquiry) *tarnv1.InquiryAnswer, ready loop.Signal) *Queue {
	return &Queue{answer: answer, ready: ready, kick: loop.NewSignal(), known: map[string]bool{}}
}

// Ask queues questions. It skips known ones, since the leader repeats a question until it has the
// answer, and those beyond maxOpen.
func (q *Queue) Ask(questions []*tarnv1.Inquiry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, i := range questions {
		if q.known[i.GetId()] || len(q.known) >= maxOpen {
			continue
		}
		q.known[i.GetId()] = true
		q.queue = append(q.queue, i)
	}
	q.kick.Send()
}

// Run answers queued questions until ctx ends.
func (q *Queue) Run(ctx context.Context) error {
	return loop.RunAll(ctx, slices.Repeat([]func(context.Context) error{q.work}, answersAtOnce)...)
}

func (q *Queue) work(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-q.kick:
		}
		for i := q.next(); i != nil && ctx.Err() == nil; i = q.next() {
			limited, cancel := context.WithTimeout(ctx, answerTimeout)
			a := q.answer(limited, i)
			cancel()
			q.mu.Lock()
			q.done = append(q.done, a)
			q.mu.Unlock()
			q.ready.Send()
		}
	}
}

func (q *Queue) next() *tarnv1.Inquiry {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.queue) == 0 {
		return nil
	}
	i := q.queue[0]
	if q.queue = q.queue[1:]; len(q.queue) > 0 {
		q.kick.Send()
	}
	return i
}

// Take removes and returns the answers for the next report. The caller must then call Sent or NotSent.
func (q *Queue) Take() []*tarnv1.InquiryAnswer {
	q.mu.Lock()
	defer q.mu.Unlock()
	answers := q.done
	q.done = nil
	return answers
}

// Sent forgets answers that the leader has received.
func (q *Queue) Sent(answers []*tarnv1.InquiryAnswer) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, a := range answers {
		delete(q.known, a.GetId())
	}
}

// NotSent requeues the answers of a failed report. If the leader rejected the report as invalid, it
// replaces each answer with an error, so that a bad answer neither blocks all later reports nor is
// requested again.
func (q *Queue) NotSent(answers []*tarnv1.InquiryAnswer, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if connect.CodeOf(err) != connect.CodeInvalidArgument {
		q.done = append(answers, q.done...)
		return
	}
	for _, a := range answers {
		if a.GetAnswer() == nil {
			delete(q.known, a.GetId()) // this was an error answer already
			continue
		}
		q.done = append(q.done, &tarnv1.InquiryAnswer{Id: a.GetId(), Error: "the control plane does not take the host's answer: upgrade both"})
	}
}
