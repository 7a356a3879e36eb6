package api

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// maxEvents limits the events in one response. It is exceeded only to keep the events of one log entry
// together.
const maxEvents = 500

// ListEvents implements tarnv1connect.MessageServiceHandler.
func (s *messages) ListEvents(ctx context.Context, req *tarnv1.ListEventsRequest) (*tarnv1.ListEventsResponse, error) {
	timer := time.NewTimer(req.GetMaxWait().AsDuration())
	defer timer.Stop()
	for after := req.GetAfterIndex(); ; {
		v := s.State.View()
		out := s.eventsIn(v, gate.From(ctx), req, after)
		if len(out.GetEvents()) > 0 || out.GetMissed() {
			return out, nil
		}
		after = out.GetIndex()
		select {
		case <-v.Changed():
		case <-timer.C:
			return out, nil
		case <-ctx.Done():
			return nil, pollCutShort()
		}
	}
}

func (s *messages) eventsIn(v *raftfsm.View, who gate.Caller, req *tarnv1.ListEventsRequest, after uint64) *tarnv1.ListEventsResponse {
	changes, complete := v.Changes(after)
	// This node may be behind the one that answered before; the index must not go back.
	out := &tarnv1.ListEventsResponse{Index: max(v.Index(), after), Missed: !complete && after != 0}
	shown := map[raftfsm.Kind]bool{}
	for kind, action := range gate.ShowActions {
		shown[kind] = who.May(s.Policies.Policy(), action)
	}
	changes = latestChanges(slices.DeleteFunc(changes, func(c raftfsm.Change) bool { return !shown[c.Kind] || !wantsChange(who, req, c) }))
	for i, c := range changes {
		if i >= maxEvents && c.Index != changes[i-1].Index {
			out.Index = changes[i-1].Index
			break
		}
		out.Events = append(out.Events, eventFor(v, who, c))
	}
	return out
}

// wantsChange reports whether c matches the request and the caller may see it.
func wantsChange(who gate.Caller, req *tarnv1.ListEventsRequest, c raftfsm.Change) bool {
	if want := req.GetShareId(); want != "" {
		return c.ShareID == want && who.MayWrite(c.ProjectID)
	}
	if c.Kind == raftfsm.KindHost {
		return who.IsOperator()
	}
	return req.GetAllProjects() || c.ProjectID == who.Project
}

// latestChanges removes all but the last change of each record, in place.
func latestChanges(changes []raftfsm.Change) []raftfsm.Change {
	type record struct {
		kind raftfsm.Kind
		id   string // callers choose ids, so records of different kinds may share one
	}
	seen := make(map[record]bool, len(changes))
	slices.Reverse(changes)
	changes = slices.DeleteFunc(changes, func(c raftfsm.Change) bool {
		r := record{c.Kind, c.ID}
		again := seen[r]
		seen[r] = true
		return again
	})
	slices.Reverse(changes)
	return changes
}

func eventFor(v *raftfsm.View, who gate.Caller, c raftfsm.Change) *tarnv1.Event {
	e := &tarnv1.Event{At: timestamppb.New(c.At), Type: string(c.Kind), Id: c.ID, ProjectId: c.ProjectID}
	if c.Kind != raftfsm.KindShare {
		e.ShareId = c.ShareID
	}
	switch c.Kind {
	case raftfsm.KindShare:
		if r, ok := v.Share(c.ID); ok {
			e.Record = &tarnv1.Event_Share{Share: redactShare(v, who, r)}
		}
	case raftfsm.KindReplica:
		if r, ok := v.Replica(c.ID); ok {
			e.Record = &tarnv1.Event_Replica{Replica: redactReplica(v, who, r, nil)}
		}
	case raftfsm.KindSnapshot:
		if r, ok := v.Snapshot(c.ID); ok {
			e.Record = &tarnv1.Event_Snapshot{Snapshot: v.ExpandSnapshot(r)}
		}
	case raftfsm.KindMessage:
		if r, ok := v.Message(c.ID); ok {
			e.Record = &tarnv1.Event_Message{Message: redactMessage(who, r)}
		}
	case raftfsm.KindHost:
		if r, ok := v.Host(c.ID); ok {
			e.Record = &tarnv1.Event_Host{Host: v.ExpandHost(r)}
		}
	}
	return e
}
