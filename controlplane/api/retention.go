package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// defaultInquiry is how long hosts are waited for: a report interval and a half, and
// less than a client waits for an answer.
const defaultInquiry = 8 * time.Second

// inquire asks one host and waits for at most wait. The error is a sentence for whom
// the answer was meant.
func (c *core) inquire(ctx context.Context, v *raftfsm.View, hostID string, question *tarnv1.Inquiry, wait *durationpb.Duration) (*tarnv1.InquiryAnswer, error) {
	h, ok := v.Host(hostID)
	if !ok {
		return nil, errors.New("the host is not known any more")
	}
	if h.GetState() == tarnv1.HostState_HOST_STATE_DOWN {
		return nil, errors.New("the host is down, so that nobody can say")
	}
	limit := cmp.Or(wait.AsDuration(), defaultInquiry)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answer, err := c.Soft.Ask(ctx, hostID, question)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return nil, fmt.Errorf("the host did not answer within %s", limit)
	case errors.Is(err, observe.ErrLedAnew), errors.Is(err, observe.ErrTooManyInquiries):
		return nil, err
	case err != nil:
		return nil, errors.New("the question was given up")
	case answer.GetError() != "":
		return nil, errors.New(answer.GetError())
	}
	return answer, nil
}

// GetShareRetention implements tarnv1connect.ShareServiceHandler.
func (s *shares) GetShareRetention(ctx context.Context, req *tarnv1.GetShareRetentionRequest) (*tarnv1.ShareRetention, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	share, err := who.Share(v, req.GetId())
	if err != nil {
		return nil, err
	}
	tried, err := gate.KeepOf(req.GetKeep())
	if err != nil {
		return nil, err
	}
	replicas := v.ReplicasOfShare(share.GetId())
	out := &tarnv1.ShareRetention{
		ShareId: share.GetId(), Keep: extraspec.KeepText(share, nil), Replicas: make([]*tarnv1.ReplicaRetention, len(replicas)),
	}
	var group errgroup.Group
	for i, r := range replicas {
		group.Go(func() error {
			keep := tried
			if req.Keep == nil {
				keep = extraspec.Keep(share, r)
			}
			out.Replicas[i] = s.retention(ctx, v, r, keep, req.GetMaxWait())
			if !who.IsOperator() {
				hideRetention(out.Replicas[i])
			}
			return nil
		})
	}
	return out, group.Wait()
}

// retention asks the host of one replica.
func (s *shares) retention(ctx context.Context, v *raftfsm.View, r *tarnv1.Replica, keep *tarnv1.KeepPolicy, wait *durationpb.Duration) *tarnv1.ReplicaRetention {
	out := &tarnv1.ReplicaRetention{
		ReplicaId: r.GetId(), Host: r.GetHost(), AvailabilityZone: r.GetAvailabilityZone(), ReplicaState: r.GetReplicaState(), Keep: r.GetKeep(),
	}
	answer, err := s.inquire(ctx, v, r.GetHostId(), &tarnv1.Inquiry{Question: &tarnv1.Inquiry_Retention{
		Retention: &tarnv1.RetentionQuestion{ReplicaId: r.GetId(), Keep: keep},
	}}, wait)
	if err != nil {
		out.Error = err.Error()
		return out
	}
	// What came with a report is not this answer's to change.
	out.Preview = proto.CloneOf(answer.GetRetention())
	if out.Preview == nil {
		out.Error = "the host does not know this question; upgrade its agent"
	}
	return out
}

// hideRetention blanks what names machines and datasets.
func hideRetention(r *tarnv1.ReplicaRetention) {
	r.Host = ""
	if r.GetError() != "" && r.GetPreview() == nil {
		r.Error = noAnswer
	}
	for _, s := range r.GetPreview().GetSnapshots() {
		for _, c := range s.GetCauses() {
			if c.GetReason() != tarnv1.RetentionReason_RETENTION_REASON_POLICY {
				c.Detail = ""
			}
		}
	}
}
