package assignment

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"tarn/internal/config"
	"tarn/internal/extraspec"
	"tarn/internal/release"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func (l *log) register(id string, of release.Number, nfsAddress string) {
	l.apply(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: &tarnv1.Host{
		Id: id, Name: id, AvailabilityZone: id, Backend: "b", Address: id + ":9", SessionId: "1", Release: uint32(of),
		Pools: []*tarnv1.Pool{{Name: "p", ReplicationDomain: "d", TotalCapacityGib: 100, FreeCapacityGib: 100}},
		Capabilities: map[string]string{
			raftfsm.InPlaceCapability: "true", extraspec.KeepsNamesCapability: "true", extraspec.OneInstantKey: "true",
			config.NFSCapability: nfsAddress,
		},
	}}}})
}

// launch makes all replicas available.
func (l *log) launch() {
	for r := range l.fsm.View().Replicas() {
		l.transitions(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{
			Id: r.GetId(), Status: tarnv1.Status_STATUS_AVAILABLE, HeadGuid: proto.Uint64(7), AppliedSizeGib: proto.Int64(1),
		}}})
	}
}

// newTree makes the group "s" with one member, on the host "owner".
func newTree(t *testing.T) *log {
	l := &log{t: t, fsm: raftfsm.New(raftfsm.Config{})}
	l.apply(&raftv1.Command{Verb: &raftv1.Command_SetCommandVersion{
		SetCommandVersion: &raftv1.SetCommandVersion{Version: raftfsm.CommandVersion},
	}})
	l.register("owner", release.IdleInstants, "owner:2049")
	l.apply(&raftv1.Command{Verb: &raftv1.Command_PutShareType{PutShareType: &raftv1.PutShareType{ShareType: &tarnv1.ShareType{
		Id: "t", Name: "t", ExtraSpecs: map[string]string{"replication_type": "dr"},
	}}}})
	l.apply(&raftv1.Command{Verb: &raftv1.Command_CreateShare{CreateShare: &raftv1.CreateShare{
		Share: &tarnv1.Share{
			Id: "s", Name: "s", ProjectId: "p", SizeGib: 1, ShareProto: "NFS", ShareTypeId: "t", InPlace: true, GroupId: "s", Tree: &tarnv1.Tree{},
		},
		Replica: &tarnv1.Replica{Id: "active", HostId: "owner", Pool: "p", ManagedFrom: "p/data"},
	}}})
	l.launch()
	l.apply(&raftv1.Command{Verb: &raftv1.Command_ChangeGroup{ChangeGroup: &raftv1.ChangeGroup{
		GroupId: "s", Epoch: 1, Found: []*tarnv1.TreeDataset{{Name: "m"}},
	}}})
	l.launch()
	return l
}

func TestOwnerOfATreeHearsOfWhatOtherHostsChange(t *testing.T) {
	l := newTree(t)
	l.register("old", 0, "old:2049")
	addCopy := func(id string) {
		l.apply(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{
			Replica: &tarnv1.Replica{Id: id, ShareId: "s", HostId: "old", Pool: "p", Dataset: "p/" + id},
		}}})
	}
	for _, step := range []struct {
		name    string
		take    func()
		changes int
	}{
		{"a copy on a host of 0.9", func() { addCopy("first") }, 2},
		{"its deletion", func() {
			l.apply(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{Id: "first", Force: true}}})
		}, 2},
		{"another copy", func() { addCopy("second") }, 2},
		{"the upgrade of its host", func() { l.register("old", release.IdleInstants, "old:2049") }, 2},
		{"another address of its NFS server", func() { l.register("old", release.IdleInstants, "other:2049") }, 1},
	} {
		had, revision := ForHost(l.fsm.View(), "owner")
		step.take()
		due, _ := ForHost(l.fsm.View(), "owner")
		sent := Answer(l.fsm.View(), &tarnv1.AssignmentsRequest{HostId: "owner", AfterRevision: revision, TakesChanges: true})
		if changed := without(due, had); len(changed) != step.changes || len(without(changed, sent.GetAssignments())) > 0 {
			t.Errorf("%s has changed %d assignments, and %d were sent", step.name, len(changed), len(sent.GetAssignments()))
		}
	}
}

func without(all, others []*tarnv1.Assignment) []*tarnv1.Assignment {
	return slices.DeleteFunc(slices.Clone(all), func(a *tarnv1.Assignment) bool {
		return slices.ContainsFunc(others, func(other *tarnv1.Assignment) bool { return proto.Equal(a, other) })
	})
}
