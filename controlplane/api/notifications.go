package api

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/controlplane/notify"
	"tarn/controlplane/problem"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// receiverTestTime limits a test message. It is shorter than a client's attempt, so that the caller
// learns the cause and does not repeat the call.
const receiverTestTime = 8 * time.Second

// notifications is NotificationService.
type notifications struct{ *core }

// AddReceiver implements tarnv1connect.NotificationServiceHandler.
func (s *notifications) AddReceiver(ctx context.Context, req *tarnv1.AddReceiverRequest) (*tarnv1.AddReceiverResponse, error) {
	to, err := notify.ParseURL(req.GetUrl())
	if err != nil {
		return nil, gate.Invalid("url", "%v", err)
	}
	added, err := record[*tarnv1.Receiver](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		r := &raftv1.ReceiverRecord{Url: req.GetUrl(), Receiver: &tarnv1.Receiver{Id: newID(), Name: req.GetName(), Kind: to.Kind, Destination: to.String()}}
		if req.GetName() == "" {
			r.Receiver.Name = freeReceiverName(v, problem.EnumWord(to.Kind, "RECEIVER_KIND_"))
		}
		if to.Kind == tarnv1.ReceiverKind_RECEIVER_KIND_WEBHOOK {
			r.SigningKey = make([]byte, 32)
			_, _ = rand.Read(r.SigningKey) // never fails
		}
		return &raftv1.Command{Verb: &raftv1.Command_AddReceiver{AddReceiver: r}}, nil
	}))
	if err != nil {
		return nil, err
	}
	out := &tarnv1.AddReceiverResponse{Receiver: added}
	// Read the key from the state, because a repeated request must get the first attempt's.
	if stored, _ := s.State.View().Receiver(added.GetName()); stored.GetReceiver().GetId() == added.GetId() {
		out.SigningSecret = notify.SigningSecret(stored.GetSigningKey())
	}
	return out, nil
}

func freeReceiverName(v *raftfsm.View, kind string) string {
	for name, n := kind, 2; ; name, n = fmt.Sprintf("%s-%d", kind, n), n+1 {
		if _, taken := v.Receiver(name); !taken {
			return name
		}
	}
}

// ListReceivers implements tarnv1connect.NotificationServiceHandler.
func (s *notifications) ListReceivers(ctx context.Context, req *tarnv1.ListReceiversRequest) (*tarnv1.ListReceiversResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	return &tarnv1.ListReceiversResponse{Receivers: receiversWithProgress(v)}, nil
}

func receiversWithProgress(v *raftfsm.View) (all []*tarnv1.Receiver) {
	for _, stored := range v.Receivers() {
		r := proto.CloneOf(stored.GetReceiver())
		d := notify.DeliveryTo(v.Outbox(), r.GetId())
		r.Pending, r.FailingSince, r.Error = int32(len(d.GetPending())), d.GetFailingSince(), d.GetError()
		all = append(all, r)
	}
	return all
}

// TestReceiver implements tarnv1connect.NotificationServiceHandler.
func (s *notifications) TestReceiver(ctx context.Context, req *tarnv1.ReceiverRequest) (*tarnv1.Empty, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_UNSPECIFIED)
	if err != nil {
		return nil, err
	}
	r, err := findReceiver(v, req.GetName())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, receiverTestTime)
	defer cancel()
	if err := (notify.Sender{}).Send(ctx, r, notify.TestMessage(s.ClusterID, s.NodeName)); err != nil {
		return nil, gate.Refused(cause.Misconfigured, "", "receiver %s (%s) fails: %v", req.GetName(), r.GetReceiver().GetDestination(), err)
	}
	return &tarnv1.Empty{}, nil
}

// DeleteReceiver implements tarnv1connect.NotificationServiceHandler.
func (s *notifications) DeleteReceiver(ctx context.Context, req *tarnv1.ReceiverRequest) (*tarnv1.Empty, error) {
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		r, err := findReceiver(v, req.GetName())
		return &raftv1.Command{Verb: &raftv1.Command_DeleteReceiver{DeleteReceiver: &raftv1.DeleteReceiver{Id: r.GetReceiver().GetId()}}}, err
	}))
}

func findReceiver(v *raftfsm.View, name string) (*raftv1.ReceiverRecord, error) {
	r, ok := v.Receiver(name)
	if !ok {
		return nil, &raftfsm.Error{Code: raftfsm.NotFound, Message: fmt.Sprintf("receiver %q does not exist", name)}
	}
	return r, nil
}
