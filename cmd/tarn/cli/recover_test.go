package cli

import (
	"context"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// The plan is printed with --yes and --dry-run, too, which ask no question.
func TestPlanOfARecoverySaysWhatTheFormerHostWouldDo(t *testing.T) {
	for kind, warns := range map[tarnv1.RecoveryKind]bool{
		tarnv1.RecoveryKind_RECOVERY_KIND_LOST:  true,
		tarnv1.RecoveryKind_RECOVERY_KIND_FOUND: true,
		tarnv1.RecoveryKind_RECOVERY_KIND_NEW:   false,
	} {
		share := &tarnv1.RecoveredShare{Name: "home", Kind: kind}
		if kind == tarnv1.RecoveryKind_RECOVERY_KIND_LOST {
			share.GivenUp = []string{"s2#tank"}
		}
		var out strings.Builder
		printRecovery(&out, &tarnv1.RecoverSharesRequest{}, &tarnv1.Recovery{Shares: []*tarnv1.RecoveredShare{share}})
		for _, fact := range []string{"stay off", "boots and reaches a former control plane", "answer at the service addresses"} {
			if strings.Contains(out.String(), fact) != warns {
				t.Errorf("%v: %q in:\n%s", kind, fact, &out)
			}
		}
		if strings.Contains(out.String(), "never served") {
			t.Errorf("%v promises too much:\n%s", kind, &out)
		}
	}
}

// sourceIsGone is a cluster with one share, and without the replica that this was recovered from.
type sourceIsGone struct {
	tarnv1connect.ShareServiceClient
	tarnv1connect.ReplicaServiceClient
	// recoveringFrom has the share's source at each look.
	recoveringFrom []string
}

func (c *sourceIsGone) GetShare(context.Context, *tarnv1.GetRequest) (*tarnv1.Share, error) {
	from := c.recoveringFrom[0]
	c.recoveringFrom = c.recoveringFrom[1:]
	return &tarnv1.Share{Name: "home", Fencing: &tarnv1.Fencing{OwnerReplicaId: "heir", RecoveringFrom: from}}, nil
}

func (c *sourceIsGone) GetReplica(_ context.Context, req *tarnv1.GetRequest) (*tarnv1.Replica, error) {
	if req.GetId() != "heir" {
		return nil, connect.NewError(connect.CodeNotFound, nil)
	}
	return &tarnv1.Replica{Id: "heir"}, nil
}

func TestWaitForARecoveryEndsWhenItsSourceIsDeleted(t *testing.T) {
	for next, fails := range map[string]bool{"source": true, "": false} { // "" is the end of the recovery
		cluster := &sourceIsGone{recoveringFrom: []string{"source", next}}
		a := &app{App: &command.App{}, api: &client.Client{Shares: cluster, Replicas: cluster}}
		if _, _, err := a.recoveryProgress(t.Context(), "id"); (err != nil) != fails || connect.CodeOf(err) == connect.CodeNotFound {
			t.Errorf("if the share then recovers from %q, the error is %v", next, err)
		}
	}
}
