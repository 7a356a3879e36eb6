package lease

import (
	"bytes"
	"context"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

// revisedLeader grants everything.
type revisedLeader struct {
	revision []byte
	named    int // shares in the last request
}

func (l *revisedLeader) RenewLease(_ context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	if l.named = len(req.GetShares()); l.named == 0 {
		return &tarnv1.RenewLeaseResponse{Unchanged: bytes.Equal(req.GetRevision(), l.revision)}, nil
	}
	return &tarnv1.RenewLeaseResponse{Granted: req.GetShares(), Revision: l.revision}, nil
}

func TestShortRenewals(t *testing.T) {
	var last LastGrant
	for _, step := range []struct {
		name, revision string
		epoch          uint64
		named, granted int
	}{
		{"the first", "a", 1, 1, 1}, {"unchanged", "a", 1, 0, 1}, {"another epoch is wanted", "a", 2, 1, 1},
		{"new assignments", "b", 2, 0, 0}, {"after them", "b", 2, 1, 1},
		{"no revision", "", 2, 0, 0}, {"after that", "", 2, 1, 1}, {"and again", "", 2, 1, 1},
	} {
		leader := &revisedLeader{revision: []byte(step.revision)}
		resp, again, err := last.Renew(t.Context(), leader, &tarnv1.RenewLeaseRequest{Shares: []*tarnv1.LeaseShare{{ShareId: "s", ReplicaId: "r", Epoch: step.epoch}}})
		if err != nil || leader.named != step.named || len(resp.GetGranted()) != step.granted || again != (step.granted == 0) {
			t.Errorf("%s: %d shares were named, and got %v, again %t, %v", step.name, leader.named, resp, again, err)
		}
	}
}

func TestAnotherRightIsAskedForInFull(t *testing.T) {
	for _, other := range []*tarnv1.LeaseShare{{ShareId: "other", ReplicaId: "r"}, {ShareId: "s", ReplicaId: "other"}} {
		var last LastGrant
		leader := &revisedLeader{revision: []byte("a")}
		for _, wanted := range []*tarnv1.LeaseShare{{ShareId: "s", ReplicaId: "r"}, other} {
			_, _, err := last.Renew(t.Context(), leader, &tarnv1.RenewLeaseRequest{Shares: []*tarnv1.LeaseShare{wanted}})
			if err != nil || leader.named != 1 {
				t.Errorf("for %v, %d shares were named: %v", wanted, leader.named, err)
			}
		}
	}
}

func TestFirstRenewalIsFullAlsoWithoutShares(t *testing.T) {
	var last LastGrant
	if _, again, err := last.Renew(t.Context(), &revisedLeader{revision: []byte("a")}, &tarnv1.RenewLeaseRequest{}); again || err != nil {
		t.Errorf("it needs another: %t, %v", again, err)
	}
}
