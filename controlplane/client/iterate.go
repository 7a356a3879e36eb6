package client

import (
	"context"
	"errors"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// PageRequest is the request of a list that has pages.
type PageRequest interface {
	proto.Message
	GetPageToken() string
}

// Pages yields the pages of a list, such as c.Shares.ListShares, until the last one or an error. It leaves req unchanged.
func Pages[R PageRequest, P interface{ GetNextPageToken() string }](ctx context.Context, list func(context.Context, R) (P, error), req R) iter.Seq2[P, error] {
	return func(yield func(P, error) bool) {
		for req := proto.CloneOf(req); ; {
			page, err := list(ctx, req)
			if !yield(page, err) || err != nil || page.GetNextPageToken() == "" {
				return
			}
			m := req.ProtoReflect()
			m.Set(m.Descriptor().Fields().ByName("page_token"), protoreflect.ValueOfString(page.GetNextPageToken()))
		}
	}
}

// All returns the records of all pages of a list. records is a getter, such as (*tarnv1.ListSharesResponse).GetShares.
func All[R PageRequest, P interface{ GetNextPageToken() string }, T any](ctx context.Context, list func(context.Context, R) (P, error), req R, records func(P) []T) (all []T, _ error) {
	for page, err := range Pages(ctx, list, req) {
		if err != nil {
			return nil, err
		}
		all = append(all, records(page)...)
	}
	return all, nil
}

// ErrMissedEvents says that the node no longer has some events. The caller should list the records again.
var ErrMissedEvents = errors.New("some events were missed")

// Events yields the changes after req.AfterIndex, and waits for more, from any node that answers. It goes on after
// ErrMissedEvents. Any other error is the last value, as when ctx ends.
func (c *Client) Events(ctx context.Context, req *tarnv1.ListEventsRequest) iter.Seq2[*tarnv1.Event, error] {
	return func(yield func(*tarnv1.Event, error) bool) {
		next := &tarnv1.ListEventsRequest{MaxWait: durationpb.New(20 * time.Second)}
		proto.Merge(next, req)
		for {
			answer, err := c.Messages.ListEvents(ctx, next)
			if err != nil {
				yield(nil, err)
				return
			}
			if answer.GetMissed() && next.GetAfterIndex() > 0 && !yield(nil, ErrMissedEvents) {
				return
			}
			for _, event := range answer.GetEvents() {
				if !yield(event, nil) {
					return
				}
			}
			next.AfterIndex = answer.GetIndex()
		}
	}
}
