package api_test

import (
	"slices"
	"strings"
	"testing"

	"tarn/controlplane/api/apitest"
	tarnv1 "tarn/proto/tarn/v1"
)

// held are the keys that a host's registration lists as waiting.
func held(h *tarnv1.Host) []string {
	var keys []string
	for _, s := range h.GetHeldSettings() {
		keys = append(keys, s.GetKey())
	}
	return keys
}

func TestHostWithReplicasGoesOnUnderItsOldSettings(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	id, agent := s.storage("one", "az1")
	s.AddShare(op, s.AddShareType(op, "gold"), "docs")
	pool := apitest.HostRecord(id, "one", "az1").GetPools()[0].GetName()

	next := apitest.HostRecord(id, "uno", "az9")
	next.SessionId, next.Backend, next.Pools[0].AvailabilityZone = "second", "other", "az8"
	res, err := agent.Register(t.Context(), &tarnv1.RegisterRequest{Host: next})
	if err != nil {
		t.Fatalf("the host is refused: %v", err)
	}
	h := res.GetHost()
	if h.GetName() != "one" || h.GetAvailabilityZone() != "az1" || h.GetPools()[0].GetAvailabilityZone() != "" || h.GetSessionId() != "second" {
		t.Errorf("registered as %v", h)
	}
	if want := []string{"name", "backend", "availability_zone", "pool.availability_zone of " + pool}; !slices.Equal(held(h), want) {
		t.Errorf("held are %v, want %v", held(h), want)
	}
	status, err := op.Operator.GetStatus(t.Context(), &tarnv1.GetStatusRequest{})
	if err != nil || !strings.Contains(strings.Join(status.GetProblems(), "\n"), "tarn host drain one --wait") {
		t.Errorf("status says %v, %v", status.GetProblems(), err)
	}

	renamed := apitest.HostRecord(id, "one", "az1")
	renamed.SessionId, renamed.Pools[0].Name = "second", "renamed"
	if res, err = agent.Register(t.Context(), &tarnv1.RegisterRequest{Host: renamed}); err != nil || !slices.Equal(held(res.GetHost()), []string{"pool.name"}) {
		t.Errorf("a pool with replicas is gone from the configuration: held are %v, %v", held(res.GetHost()), err)
	}
}

func TestHostWithoutReplicasTakesItsNewSettings(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	id, agent := s.storage("one", "az1")
	next := apitest.HostRecord(id, "uno", "az9")
	next.Pools[0].AvailabilityZone = "az8"
	res, err := agent.Register(t.Context(), &tarnv1.RegisterRequest{Host: next})
	if err != nil || res.GetHost().GetName() != "uno" || res.GetHost().GetAvailabilityZone() != "az9" || len(held(res.GetHost())) != 0 {
		t.Fatalf("registered as %v, %v", res.GetHost(), err)
	}
	op := s.Operator()
	zones, err := op.Hosts.ListAvailabilityZones(t.Context(), &tarnv1.ListAvailabilityZonesRequest{})
	if err != nil || len(zones.GetAvailabilityZones()) != 1 || zones.GetAvailabilityZones()[0].GetName() != "az8" {
		t.Errorf("zones are %v, %v", zones, err)
	}
	pools, err := op.Hosts.ListPools(t.Context(), &tarnv1.ListPoolsRequest{})
	if err != nil || pools.GetPools()[0].GetAvailabilityZone() != "az8" {
		t.Errorf("pools are %v, %v", pools, err)
	}
	share := s.AddShare(op, s.AddShareType(op, "gold"), "docs")
	if r := s.FSM.View().ReplicasOfShare(share.GetId())[0]; r.GetAvailabilityZone() != "az8" {
		t.Errorf("the replica is in zone %q", r.GetAvailabilityZone())
	}
}
