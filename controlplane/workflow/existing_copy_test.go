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

func TestLocalDatasetWithChangesIsACopyOnlyUnderTheUsualName(t *testing.T) {
	for want, found := range map[string]*tarnv1.ManageFinding{
		"usb/srv  ":            {Dataset: "usb/srv", ModifiedCount: 1},
		" usb/srv usb/staging": {Dataset: "usb/staging", Guids: []uint64{7}},
	} {
		r := &replication{api: &client.Client{Shares: hostWith{found: found}}, req: &tarnv1.ReplicateDatasetRequest{Dataset: top}, pool: "usb"}
		if r.findLocalCopy(t.Context(), &tarnv1.ManageSharePreviewRequest{}); r.req.GetCopy()+" "+r.req.GetInto()+" "+r.passedOver != want {
			t.Errorf("with %v it asks for %v, and passes over %q", found, r.req, r.passedOver)
		}
	}
}

func TestOnlyAnExistingDatasetIsInTheWay(t *testing.T) {
	look := func(found *tarnv1.ManageFinding) (*tarnv1.ManagePreview, error) {
		return DatasetInTheWay(t.Context(), &client.Client{Replicas: hostWith{found: found}}, &tarnv1.ManageReplicaPreviewRequest{OnlyHost: "s2#tank"})
	}
	if p, err := look(&tarnv1.ManageFinding{Obstacle: "it does not exist"}); p != nil || err != nil {
		t.Error(p, err)
	}
	if _, err := look(&tarnv1.ManageFinding{RenamedBelow: "tank/tarn", Obstacle: "unrelated"}); err == nil || !strings.Contains(err.Error(), "cannot become the copy") {
		t.Error(err)
	}
}

// twoPools is the host s2. The scheduler chooses its pool big, and the pool old has a dataset that can become the copy.
type twoPools struct {
	tarnv1connect.HostServiceClient
	tarnv1connect.ReplicaServiceClient
	replicas []*tarnv1.Replica
}

func (twoPools) GetHost(context.Context, *tarnv1.GetRequest) (*tarnv1.Host, error) {
	return &tarnv1.Host{Id: "s2", Name: "s2", Pools: []*tarnv1.Pool{{Name: "big"}, {Name: "old"}}}, nil
}

func (h twoPools) ListReplicas(context.Context, *tarnv1.ListReplicasRequest) (*tarnv1.ListReplicasResponse, error) {
	return &tarnv1.ListReplicasResponse{Replicas: h.replicas}, nil
}

func (twoPools) ManageReplicaPreview(_ context.Context, req *tarnv1.ManageReplicaPreviewRequest) (*tarnv1.ManagePreview, error) {
	if req.GetOnlyHost() == "s2#old" {
		return &tarnv1.ManagePreview{Host: "s2@zfs#old", Dataset: "old/srv", Finding: &tarnv1.ManageFinding{RenamedBelow: "old/tarn"}}, nil
	}
	return &tarnv1.ManagePreview{Host: "s2@zfs#big", Dataset: "big/srv", Finding: &tarnv1.ManageFinding{Obstacle: "it does not exist"}}, nil
}

func TestExistingCopyIsSoughtOnEachPool(t *testing.T) {
	for name, c := range map[string]struct {
		pool, want string
		replicas   []*tarnv1.Replica
	}{
		"no pool is named":          {want: "old/srv"},
		"another pool is named":     {pool: "big"},
		"the host has its copy now": {replicas: []*tarnv1.Replica{{HostId: "s2", Pool: "big"}}},
	} {
		h := twoPools{replicas: c.replicas}
		r := &replication{api: &client.Client{Hosts: h, Replicas: h}, req: &tarnv1.ReplicateDatasetRequest{}, pool: c.pool}
		r.to, _ = h.GetHost(t.Context(), nil)
		err := r.continueInPlace(t.Context(), &tarnv1.Share{InPlace: true, Status: tarnv1.Status_STATUS_AVAILABLE})
		if err != nil || r.req.GetCopy() != c.want {
			t.Errorf("%s: it continues from %q, %v", name, r.req.GetCopy(), err)
		}
	}
}
