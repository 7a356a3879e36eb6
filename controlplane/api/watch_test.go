package api_test

import (
	"net/http"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/uuid"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// watch opens a stream as somebody, over HTTP/2 with gRPC or over HTTP/1.1.
func (s *server) watch(subject identity.Subject, grpc bool, req *tarnv1.WatchEventsRequest) *connect.ServerStreamForClient[tarnv1.ListEventsResponse] {
	s.T.Helper()
	transport := &http.Transport{TLSClientConfig: s.TLS(subject), ForceAttemptHTTP2: grpc}
	s.T.Cleanup(transport.CloseIdleConnections)
	var opts []connect.ClientOption
	if grpc {
		opts = append(opts, connect.WithGRPC())
	}
	stream, err := tarnv1connect.NewEventServiceClient(&http.Client{Transport: transport}, "https://"+s.Addr, opts...).WatchEvents(s.T.Context(), req)
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { _ = stream.Close() })
	return stream
}

// next is the next answer with events, as their types.
func next(t *testing.T, stream *connect.ServerStreamForClient[tarnv1.ListEventsResponse]) map[string]bool {
	t.Helper()
	for stream.Receive() {
		if events := stream.Msg().GetEvents(); len(events) > 0 {
			ids := map[string]bool{}
			for _, e := range events {
				ids[e.GetId()] = true
			}
			return ids
		}
	}
	t.Fatalf("the stream ended: %v", stream.Err())
	return nil
}

// TestChangesAreStreamed: from now on, to whom they concern, until the watcher is revoked.
func TestChangesAreStreamed(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	s.storage("one", "az1")
	kind := s.AddShareType(op, "gold")
	before := s.AddShare(op, kind, "before")
	for _, grpc := range []bool{true, false} {
		watched := apitest.OperatorSubject()
		watched.ID = uuid.NewString()
		stream, strange := s.watch(watched, grpc, &tarnv1.WatchEventsRequest{}), s.watch(apitest.MemberSubject("green"), grpc, &tarnv1.WatchEventsRequest{})
		if !stream.Receive() || !strange.Receive() || len(stream.Msg().GetEvents()) != 0 {
			t.Fatalf("no first answer: %v, %v, %v", stream.Err(), strange.Err(), stream.Msg())
		}
		web := s.AddShare(op, kind, "web")
		if ids := next(t, stream); !ids[web.GetId()] || ids[before.GetId()] {
			t.Errorf("heard of %v, want %s", ids, web.GetId())
		}
		green := s.AddShare(s.Member("green"), kind, "green")
		if ids := next(t, strange); !ids[green.GetId()] || ids[web.GetId()] {
			t.Errorf("another project heard of %v, want %s alone", ids, green.GetId())
		}
		if _, err := op.Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: watched.ID, Reason: "left"}); err != nil {
			t.Fatal(err)
		}
		s.AddShare(op, kind, "after")
		for stream.Receive() {
		}
		if code := connect.CodeOf(stream.Err()); code != connect.CodeUnauthenticated {
			t.Errorf("a revoked watcher's stream ended with %v", stream.Err())
		}
	}
}

func TestStreamsAreForPeople(t *testing.T) {
	t.Parallel()
	stream := newServer(t).watch(identity.Subject{Role: identity.RoleAgent}, true, &tarnv1.WatchEventsRequest{})
	for stream.Receive() {
		t.Errorf("heard %v", stream.Msg())
	}
	if code := connect.CodeOf(stream.Err()); code != connect.CodePermissionDenied {
		t.Errorf("an agent's stream ended with %v", stream.Err())
	}
}
