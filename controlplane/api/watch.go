package api

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/client"
	"tarn/controlplane/gate"
	"tarn/internal/inprocess"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

const (
	// quietTime is the longest time between two responses of a stream.
	quietTime = 30 * time.Second
	// eventPause is the shortest time between two responses of a stream.
	eventPause = 100 * time.Millisecond
	// watchBody is the timeout for reading the request of a stream.
	watchBody = 5 * time.Second
)

// watcher implements tarnv1connect.EventServiceHandler. It calls ListEvents on the caller's behalf for
// each response. So a stream follows the caller's current permissions, and ends when the caller is
// revoked.
type watcher struct {
	state    gate.State
	services http.Handler
}

type watchKey struct{}

// watching holds the HTTP request and response writer of a stream.
type watching struct {
	w http.ResponseWriter
	r *http.Request
}

// newWatcher returns the path and handler of EventService. services must include the gate's checks.
func newWatcher(state gate.State, services http.Handler) (path string, h http.Handler) {
	path, stream := tarnv1connect.NewEventServiceHandler(&watcher{state, services}, connect.WithReadMaxBytes(4<<10))
	return path, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The error is ignored: only a ResponseWriter without a connection lacks deadlines.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(watchBody))
		stream.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), watchKey{}, watching{w, r})))
	})
}

// WatchEvents implements tarnv1connect.EventServiceHandler.
func (s *watcher) WatchEvents(ctx context.Context, req *tarnv1.WatchEventsRequest, out *connect.ServerStream[tarnv1.ListEventsResponse]) error {
	caller := ctx.Value(watchKey{}).(watching)
	// The request has been read. Clear the deadline, which over HTTP/1.1 would end the stream too.
	_ = http.NewResponseController(caller.w).SetReadDeadline(time.Time{})
	header := http.Header{}
	for _, name := range []string{"Authorization", client.ProjectHeader} {
		if values := caller.r.Header.Values(name); len(values) > 0 {
			header[name] = values
		}
	}
	events := tarnv1connect.NewMessageServiceClient(&http.Client{Transport: inprocess.Transport(caller.r, header, s.services)}, "http://tarn")
	ask := &tarnv1.ListEventsRequest{AfterIndex: req.GetAfterIndex(), AllProjects: req.GetAllProjects(), ShareId: req.GetShareId()}
	if ask.AfterIndex == 0 {
		ask.AfterIndex = s.state.View().Index()
	}
	for {
		answer, err := events.ListEvents(ctx, ask)
		if err != nil {
			return err
		}
		if err := out.Send(answer); err != nil {
			return err
		}
		ask.AfterIndex, ask.MaxWait = answer.GetIndex(), durationpb.New(quietTime)
		if loop.Sleep(ctx, eventPause) != nil {
			return ctx.Err()
		}
	}
}
