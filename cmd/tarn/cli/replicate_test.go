package cli

import (
	"context"
	"strings"
	"testing"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

func TestPlanSaysWhoNeedsAKey(t *testing.T) {
	const file, cannotServe = "file:///root/key", "s2 cannot serve"
	for _, c := range []struct {
		here, there string // the values of keylocation
		offsite     bool
		want, not   string
	}{
		{here: "", not: "key"},
		{here: "prompt", want: "`zfs load-key tank/home`"},
		{here: file, want: cannotServe},
		{here: file, there: file, want: "from " + file, not: cannotServe},
		{here: file, offsite: true, want: "s2 needs none", not: cannotServe},
	} {
		var out strings.Builder
		(&replicateCmd{offsite: c.offsite}).printKeyPlan(&out, &tarnv1.ReplicateDatasetRequest{Dataset: "tank/home", ToHost: "s2"},
			&tarnv1.ManagePreview{Finding: &tarnv1.ManageFinding{KeyLocation: c.here}, Copy: &tarnv1.ManageFinding{KeyLocation: c.there}})
		if got := out.String(); !strings.Contains(got, c.want) || c.not != "" && strings.Contains(got, c.not) {
			t.Errorf("%+v: the plan says %q", c, got)
		}
	}
}

// adoptedCopy is a replica that was made from an existing dataset.
type adoptedCopy struct {
	tarnv1connect.ReplicaServiceClient
}

func (adoptedCopy) GetReplica(context.Context, *tarnv1.GetRequest) (*tarnv1.Replica, error) {
	return &tarnv1.Replica{Host: "s2@zfs#tank", ManagedFrom: "tank/srv"}, nil
}

func TestRepeatedCreationNamesTheSameDataset(t *testing.T) {
	a := &app{api: &client.Client{Replicas: adoptedCopy{}}}
	for into, want := range map[string]string{"": "tank/srv", "tank/srv": "tank/srv", "tank/other": ""} {
		c := &replicaCreate{ID: "again", Into: into}
		if err := c.findExisting(t.Context(), a, "srv"); err != nil || c.existing != want {
			t.Errorf("with --into %q it adopts %q, %v", into, c.existing, err)
		}
	}
}
