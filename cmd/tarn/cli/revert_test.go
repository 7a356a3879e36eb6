package cli

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

var revertTime = time.Unix(1_800_000_000, 0)

// revertedShare returns a share in an epoch. From epoch 2 on, a revert to snapshot 7 has begun epoch 2.
func revertedShare(name string, epoch uint64) *tarnv1.Share {
	s := &tarnv1.Share{Id: name, Name: name, Fencing: &tarnv1.Fencing{Epoch: epoch}}
	for e := range epoch {
		entry := &tarnv1.LineageEntry{Epoch: e + 1, Reverted: e == 1, BaseGuid: 7, At: timestamppb.New(revertTime)}
		s.Fencing.Lineage = append(s.Fencing.Lineage, entry)
	}
	return s
}

func TestCancelledRevertOfAMemberIsAFailure(t *testing.T) {
	at, begun := revertedShare, revertedShare("app", 2)
	if err := checkReverted(begun, at("app", 2), at("app/db", 2), at("app/new", 1)); err != nil {
		t.Errorf("a new member causes %v", err)
	}
	if err := checkReverted(begun, at("app", 2), at("app/db", 3)); err == nil || !strings.Contains(err.Error(), "app/db") {
		t.Errorf("a member's new epoch causes %v", err)
	}
	if _, took := revertedTo(at("app/db", 3), begun); !took {
		t.Error("a member whose revert was cancelled counts as one that joined later")
	}
}

// unansweredRevert waits for a dead host.
type unansweredRevert struct{ fakeShares }

func (unansweredRevert) RevertShare(ctx context.Context, _ *tarnv1.RevertShareRequest) (*tarnv1.Share, error) {
	select {
	case <-ctx.Done():
	case <-time.After(30 * time.Second):
	}
	return nil, context.DeadlineExceeded
}

func TestTimeoutOfARevertCoversItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := fake(nil)
		a.api = &client.Client{Shares: unansweredRevert{}}
		c, begun := &shareRevert{Wait: true, Timeout: 3 * time.Second}, time.Now()
		err := c.revert(t.Context(), a, &tarnv1.RevertShareRequest{})
		if took := time.Since(begun); took != 3*time.Second || command.ExitCode(err) != exitUnavailable {
			t.Errorf("after %s: %v", took, err)
		}
	})
}

func TestPurgeOfARevertLeavesOtherCopies(t *testing.T) {
	s := revertedShare("app", 3)
	s.Losses = []*tarnv1.Loss{{ReplicaId: "former", Report: &tarnv1.LossReport{EpochFrom: 1}}}
	for name, change := range map[string]func(*tarnv1.DivergentCopy){
		"":                  func(*tarnv1.DivergentCopy) {},
		"a failover":        func(d *tarnv1.DivergentCopy) { d.Reason = tarnv1.DivergentReason_DIVERGENT_REASON_FAILOVER },
		"a former owner":    func(d *tarnv1.DivergentCopy) { d.ReplicaId = "former" },
		"another state":     func(d *tarnv1.DivergentCopy) { d.BaseGuid = 8 },
		"an earlier revert": func(d *tarnv1.DivergentCopy) { d.CreatedAt = timestamppb.New(revertTime.Add(-time.Minute)) },
		"a later revert":    func(d *tarnv1.DivergentCopy) { d.Epoch = 2 },
		"a former member":   func(d *tarnv1.DivergentCopy) { d.ShareId = "gone" },
	} {
		d := &tarnv1.DivergentCopy{
			ShareId: "app", Epoch: 1, BaseGuid: 7, Reason: tarnv1.DivergentReason_DIVERGENT_REASON_REVERT, CreatedAt: timestamppb.New(revertTime),
		}
		change(d)
		if got, err := new(app).copiesOfRevert(t.Context(), s, 2, []*tarnv1.DivergentCopy{d}); err != nil || (len(got) == 1) != (name == "") {
			t.Errorf("%q: %v, %v", name, got, err)
		}
	}
	if _, err := new(app).copiesOfRevert(t.Context(), s, 3, nil); err == nil {
		t.Error("an epoch without a revert is accepted")
	}
}
