package raftfsm

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestReplicasInPlace(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version8})
	for _, i := range []int{1, 2} {
		able := host(i)
		able.Capabilities = map[string]string{InPlaceCapability: "true"}
		n.do(&raftv1.RegisterHost{Host: able})
	}
	adoption := func(id string) *raftv1.CreateShare {
		c := newShare(id, "readable")
		c.Share.InPlace, c.Share.Path, c.Replica.ManagedFrom = true, "/home", "tank/home"
		return c
	}
	copyOn := func(id, hostID, dataset string) *raftv1.CreateReplica {
		return &raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: id, ShareId: "s", HostId: hostID, Pool: "tank", Dataset: dataset}}
	}
	n.do(adoption("s"))
	n.available("s-r1")
	n.refused(AlreadyExists, "dataset", adoption("twice"))
	n.refused(InvalidArgument, "dataset", copyOn("s-r2", "h2", "usb/home"))
	n.refused(FailedPrecondition, "dataset", copyOn("s-r3", "h3", "tank/home"))
	n.do(copyOn("s-r2", "h2", ""))
	n.do(copyOn("s-r3", "h3", ""))
	n.do(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{
		{Id: "s-r1", Dataset: "tank/people", Path: "/people"}, {Id: "s-r2", Dataset: "usb/x", Path: "/x"}, {Id: "s-r3", Dataset: "tank/x"},
	}})
	for id, want := range map[string]string{"s-r1": "tank/people", "s-r2": "tank/home", "s-r3": ""} {
		if r := n.getReplica(id); r.GetDataset() != want {
			t.Errorf("%s has the dataset %q, want %q", id, r.GetDataset(), want)
		}
	}
	if s := n.getShare("s"); s.GetPath() != "/people" {
		t.Errorf("the path is %q", s.GetPath())
	}
}
