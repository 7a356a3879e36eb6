package workflow

import (
	"context"
	"strings"
	"testing"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// hostWith answers all previews with one finding.
type hostWith struct {
	tarnv1connect.ShareServiceClient
	tarnv1connect.ReplicaServiceClient
	found *tarnv1.ManageFinding
}

func (h hostWith) ManageSharePreview(context.Context, *tarnv1.ManageSharePreviewRequest) (*tarnv1.ManagePreview, error) {
	return &tarnv1.ManagePreview{Copy: h.found}, nil
}

func (h hostWith) ManageReplicaPreview(context.Context, *tarnv1.ManageReplicaPreviewRequest) (*tarnv1.ManagePreview, error) {
	return &tarnv1.ManagePreview{Host: "s2@zfs#tank", Dataset: "tank/srv", Finding: h.found}, nil
}

func TestLocalCopyIsSoughtOnItsPool(t *testing.T) {
	for found, want := range map[string]string{"usb/backup": "usb/backup ", "": " usb/srv", top: " usb/srv"} {
		api := &client.Client{Shares: hostWith{found: &tarnv1.ManageFinding{Dataset: found}}}
		r := &replication{api: api, req: &tarnv1.ReplicateDatasetRequest{Dataset: top}, pool: "usb"}
		if r.findLocalCopy(t.Context(), &tarnv1.ManageSharePreviewRequest{}); r.req.GetCopy()+" "+r.req.GetInto() != want {
			t.Errorf("with %q it asks for %v", found, r.req)
		}
	}
}

func TestOnlyAnExistingDatasetIsInTheWay(t *testing.T) {
	look := func(found *tarnv1.ManageFinding) (*tarnv1.ManagePreview, error) {
		return DatasetInTheWay(t.Context(), &client.Client{Replicas: hostWith{found: found}}, &tarnv1.ManageReplicaPreviewRequest{})
	}
	if p, err := look(&tarnv1.ManageFinding{Obstacle: "it does not exist"}); p != nil || err != nil {
		t.Error(p, err)
	}
	if _, err := look(&tarnv1.ManageFinding{RenamedBelow: "tank/tarn", Obstacle: "unrelated"}); err == nil || !strings.Contains(err.Error(), "cannot become the copy") {
		t.Error(err)
	}
}
