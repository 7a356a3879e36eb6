package cli

import (
	"context"
	"strings"
	"testing"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

var signOfS1 = &tarnv1.SignOfLife{Name: "s1", Address: "s1:7410"}

// livingOwner previews promotions away from a silent host that accepts connections.
type livingOwner struct {
	tarnv1connect.ReplicaServiceClient
}

func (livingOwner) PreviewPromotion(context.Context, *tarnv1.GetRequest) (*tarnv1.PromotionPreview, error) {
	return &tarnv1.PromotionPreview{OwnerSilent: &tarnv1.OwnerSilent{SignOfLife: signOfS1}}, nil
}

func TestAttestationsAreWarnedOfLife(t *testing.T) {
	plan := &failoverPlan{lost: &tarnv1.PreviewFailoverResponse{Silent: true, SignsOfLife: []*tarnv1.SignOfLife{signOfS1}}}
	for name, run := range map[string]func(*app) error{
		"failover":  func(a *app) error { return plan.print(a, true) },
		"promotion": func(a *app) error { return a.questionAttestation(t.Context(), "id", false) },
	} {
		var out strings.Builder
		a := newApp(nil, nil, &out, &out)
		a.api = &client.Client{Replicas: livingOwner{}}
		if err := run(a); err != nil || !strings.Contains(out.String(), "s1 is not off") {
			t.Errorf("%s: %q, %v", name, &out, err)
		}
	}
}
