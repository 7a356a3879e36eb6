package assignment

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
	"tarn/raftfsm/fsmtest"
)

// records is a state that a test may change freely. The share s has the replicas a, b and c on the hosts ha, hb and hc. The
// group g has ga, gb and gc beside them. Both are served on ha, in epoch 3.
type records struct {
	share, group *tarnv1.Share
	replicas     map[string]*tarnv1.Replica
	hosts        map[string]*tarnv1.Host
}

func newRecords() *records {
	rs := &records{
		share:    &tarnv1.Share{Id: "s", Fencing: &tarnv1.Fencing{OwnerReplicaId: "a", Epoch: 3, Phase: phaseOn}},
		group:    &tarnv1.Share{Id: "g", Fencing: &tarnv1.Fencing{OwnerReplicaId: "ga", Epoch: 3, Phase: phaseOn}},
		replicas: map[string]*tarnv1.Replica{},
		hosts:    map[string]*tarnv1.Host{},
	}
	for _, id := range []string{"a", "b", "c"} {
		host := "h" + id
		rs.hosts[host] = &tarnv1.Host{Id: host, Name: host}
		rs.replicas[id] = &tarnv1.Replica{Id: id, ShareId: "s", HostId: host, Pool: "p"}
		rs.replicas["g"+id] = &tarnv1.Replica{Id: "g" + id, ShareId: "g", HostId: host, Pool: "p"}
	}
	return rs
}

// join makes the share a member of the group.
func (rs *records) join() { rs.share.GroupId, rs.share.MemberName = "g", "m" }

// viewAfter returns the state that is restored from the usual records, after a change that may be nil.
func viewAfter(t *testing.T, change func(*records)) *raftfsm.View {
	t.Helper()
	rs := newRecords()
	if change != nil {
		change(rs)
	}
	var all []*raftv1.SnapshotRecord
	for _, h := range rs.hosts {
		all = append(all, &raftv1.SnapshotRecord{Record: &raftv1.SnapshotRecord_Host{Host: h}})
	}
	for _, s := range []*tarnv1.Share{rs.group, rs.share} {
		all = append(all, &raftv1.SnapshotRecord{Record: &raftv1.SnapshotRecord_Share{Share: s}})
	}
	for _, r := range rs.replicas {
		all = append(all, &raftv1.SnapshotRecord{Record: &raftv1.SnapshotRecord_Replica{Replica: r}})
	}
	return fsmtest.ViewOf(t, all...)
}
