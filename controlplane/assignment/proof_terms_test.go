package assignment

import (
	"testing"

	"tarn/controlplane/schedule"
	tarnv1 "tarn/proto/tarn/v1"
)

// proofOfB returns what fillProof tells the replica b.
func proofOfB(t *testing.T, change func(*records)) *tarnv1.Assignment {
	view := viewAfter(t, change)
	f := &facts{view: view, host: view.Host, replicas: view.ReplicasOfShare("s")}
	f.share, _ = view.Share("s")
	f.group, _ = view.Share(f.share.GetGroupId())
	r, _ := view.Replica("b")
	a := &tarnv1.Assignment{}
	f.fillProof(a, r)
	return a
}

func (rs *records) drain() {
	rs.hosts["ha"].AdminState = tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING
}

func TestStatesAreListedOnlyIfAReplicaMayGo(t *testing.T) {
	checked := func(rs *records) { rs.replicas["c"].RemovalCheck = &tarnv1.RemovalCheck{} }
	spare := func(rs *records) { rs.replicas["b"].SpareFor = "c" }
	for name, c := range map[string]struct {
		change func(*records)
		want   bool
	}{
		"as usual":                {nil, false},
		"during a removal check":  {checked, true},
		"not by an off-site copy": {func(rs *records) { checked(rs); rs.replicas["b"].Offsite = &tarnv1.Offsite{} }, false},
		"during a drain":          {(*records).drain, true},
		"with a spare":            {spare, true},
		"not if only that is left": {func(rs *records) {
			spare(rs)
			delete(rs.replicas, "a")
			delete(rs.replicas, "c")
		}, false},
	} {
		if got := proofOfB(t, c.change).GetListStates(); got != c.want {
			t.Errorf("%s: listed is %t", name, got)
		}
	}
}

func TestOnlyTheReplacementOfADrainedOwnerInherits(t *testing.T) {
	member := func(rs *records) {
		rs.join()
		rs.replicas["gb"].Metadata = map[string]string{schedule.ReplacesKey: "ga"}
	}
	for name, c := range map[string]struct {
		change func(*records)
		want   bool
	}{
		"as usual":                 {func(*records) {}, true},
		"after its promotion":      {func(rs *records) { rs.share.Fencing.OwnerReplicaId = "b" }, true},
		"a third one is the owner": {func(rs *records) { rs.share.Fencing.OwnerReplicaId = "c" }, false},
		"it replaces none":         {func(rs *records) { rs.replicas["b"].Metadata = nil }, false},
		"in a mirror":              {func(rs *records) { rs.share.Mirror = &tarnv1.Mirror{} }, false},
		"another host is drained": {func(rs *records) {
			rs.hosts["ha"].AdminState, rs.hosts["hc"].AdminState = 0, rs.hosts["ha"].GetAdminState()
		}, false},
		"a member, with its group": {member, true},
		"one that has left that host": {func(rs *records) {
			member(rs)
			rs.share.Fencing.OwnerReplicaId = "b"
			delete(rs.replicas, "a")
		}, false},
	} {
		a := proofOfB(t, func(rs *records) {
			rs.drain()
			rs.replicas["b"].Metadata = map[string]string{schedule.ReplacesKey: "a"}
			c.change(rs)
		})
		if (a.GetInheritance() != nil) != c.want {
			t.Errorf("%s: %v", name, a)
		}
	}
}
