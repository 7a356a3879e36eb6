package observe

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// Limits on open inquiries, in total and per host.
const (
	maxInquiries     = 1024
	maxHostInquiries = 64
)

// Errors of Ask, beside that of its context.
var (
	ErrTooManyInquiries = errors.New("too many questions are open; ask again in a moment")
	ErrLedAnew          = errors.New("the leader changed while the host was asked; ask again")
)

// asked is one open question to a host.
type asked struct {
	inquiry *tarnv1.Inquiry
	host    string
	answer  chan *tarnv1.InquiryAnswer // buffered; closed when the state is reset
}

// Ask sends a question to a host, and waits until the host has answered or ctx ends. The question
// goes out with the answer to the host's next report. Ask sets its id.
//
// Questions exist only in the leader's memory, so Ask returns ErrLedAnew if leadership changes
// meanwhile. A failure on the host is returned in the answer's Error field.
func (s *State) Ask(ctx context.Context, hostID string, question *tarnv1.Inquiry) (*tarnv1.InquiryAnswer, error) {
	q := &asked{inquiry: proto.CloneOf(question), host: hostID, answer: make(chan *tarnv1.InquiryAnswer, 1)}
	q.inquiry.Id = uuid.NewString()
	if err := s.open(q); err != nil {
		return nil, err
	}
	defer s.drop(q)
	s.NewlyAsked(hostID).Send()
	select {
	case a, ok := <-q.answer:
		if !ok {
			return nil, ErrLedAnew
		}
		return a, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for host %s: %w", hostID, ctx.Err())
	}
}

// NewlyAsked returns the signal that Ask sends for each question to a host.
func (s *State) NewlyAsked(hostID string) loop.Signal {
	signal, _ := s.newlyAsked.LoadOrStore(hostID, loop.NewSignal())
	return signal.(loop.Signal)
}

func (s *State) open(q *asked) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.asked) >= maxInquiries || len(s.inquiries(q.host)) >= maxHostInquiries {
		return ErrTooManyInquiries
	}
	s.asked[q.inquiry.GetId()] = q
	return nil
}

func (s *State) drop(q *asked) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.asked[q.inquiry.GetId()] == q {
		delete(s.asked, q.inquiry.GetId())
	}
}

// Inquiries returns the open questions to a host, for the response to its report. The caller must not
// modify them.
func (s *State) Inquiries(hostID string) []*tarnv1.Inquiry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inquiries(hostID)
}

// inquiries is Inquiries; the caller has the lock.
func (s *State) inquiries(hostID string) []*tarnv1.Inquiry {
	var list []*tarnv1.Inquiry
	for _, q := range s.asked {
		if q.host == hostID {
			list = append(list, q.inquiry)
		}
	}
	return list
}

// deliverAnswers passes answers to the waiting calls of Ask. It drops answers that are no longer
// awaited or that come from the wrong host. The caller holds s.mu.
func (s *State) deliverAnswers(hostID string, answers []*tarnv1.InquiryAnswer) {
	for _, a := range answers {
		if q := s.asked[a.GetId()]; q != nil && q.host == hostID {
			delete(s.asked, a.GetId())
			q.answer <- a
		}
	}
}

// endInquiries fails all open questions with ErrLedAnew. The caller holds s.mu.
func (s *State) endInquiries() {
	for _, q := range s.asked {
		close(q.answer)
	}
	s.asked = make(map[string]*asked)
}
