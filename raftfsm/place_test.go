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

// adoptedShare returns a cluster with the available share s, which was adopted from tank/home.
func adoptedShare(t *testing.T, version uint32, edit func(*tarnv1.Share)) *node {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: version})
	for _, i := range []int{1, 2} {
		able := host(i)
		able.Capabilities = map[string]string{InPlaceCapability: "true"}
		n.do(&raftv1.RegisterHost{Host: able})
	}
	c := newShare("s", "readable")
	c.Share.InPlace, c.Replica.ManagedFrom = true, "tank/home"
	edit(c.GetShare())
	n.do(c)
	n.available("s-r1")
	return n
}

func TestDeletionGivesOnlyADatasetInPlaceBack(t *testing.T) {
	for name, c := range map[string]struct {
		version        uint32
		inPlace, keeps bool
		status         tarnv1.Status
	}{
		"in place":      {Version15, true, true, tarnv1.Status_STATUS_UNMANAGE_STARTING},
		"managed":       {Version15, false, false, tarnv1.Status_STATUS_DELETING},
		"in an old log": {Version14, true, false, tarnv1.Status_STATUS_DELETING},
	} {
		t.Run(name, func(t *testing.T) {
			n := adoptedShare(t, c.version, func(s *tarnv1.Share) { s.InPlace = c.inPlace })
			if got := n.f.View().ExpandShare(n.getShare("s")).GetKeepsDataset(); got != c.keeps {
				t.Errorf("keeps_dataset is %v", got)
			}
			for range 2 {
				n.do(&raftv1.DeleteShare{Id: "s"})
				if got := n.getReplica("s-r1"); got.GetStatus() != c.status || got.GetStaysUnexported() != c.keeps {
					t.Errorf("the owner is %v, want %v", got, c.status)
				}
			}
			n.do(&raftv1.DeleteShare{Id: "s", Force: true})
			if order, stands := n.f.View().Removal("s-r1"); !stands || order.GetGiveBack() != c.keeps {
				t.Errorf("force leaves the order %v", order)
			}
		})
	}
}

func TestAdoptedCopyDoesNotGoWithItsShare(t *testing.T) {
	n := adoptedShare(t, Version15, func(s *tarnv1.Share) {
		s.ExtraSpecs, s.OwnSpecKeys = map[string]string{"replication_type": "readable", "tarn:replicas": "2"}, []string{"tarn:replicas"}
	})
	n.do(&raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: "s-r2", ShareId: "s", HostId: "h2", Pool: "tank", ManagedFrom: "tank/old"}})
	n.available("s-r2")
	n.refused(FailedPrecondition, "id", &raftv1.DeleteShare{Id: "s"})
	n.do(&raftv1.DeleteReplica{Id: "s-r2"})
	n.do(&raftv1.DeleteShare{Id: "s"})
}
