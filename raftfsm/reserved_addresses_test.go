package raftfsm

import (
	"testing"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// movedTo returns the command that changes the service address of a share.
func (n *node) movedTo(id, address string) any {
	return n.promised(id, map[string]string{extraspec.ReplicationTypeKey: "readable", extraspec.AddressKey: address}, extraspec.AddressKey)
}

// withStandingRight has the share "old" on h1 at the address, with a standing right.
func withStandingRight(t *testing.T, version uint32, networkID, address string) *node {
	n := connected(t)
	n.do(&raftv1.SetCommandVersion{Version: version})
	n.do(inNetwork("old", networkID))
	n.available("old-r1")
	n.do(n.movedTo("old", address))
	serve := &raftv1.IsolationChange{ExpectedEpoch: 1, To: tarnv1.OnIsolation_ON_ISOLATION_SERVE}
	n.move(&raftv1.Transitions{Shares: []*raftv1.ShareTransition{{Id: "old", Isolation: serve}}})
	return n
}

// addOther adds the share "new" on h2.
func (n *node) addOther(networkID string) {
	c := inNetwork("new", networkID)
	c.Replica.HostId = "h2"
	n.do(c)
	n.available("new-r1")
}

const addressField = "extra_specs." + extraspec.AddressKey

func TestForcedDeletionKeepsAllAddressesReserved(t *testing.T) {
	for networkID, prefix := range map[string]string{"": "10.0.0.", "blue": "10.1.0."} {
		former, last := prefix+"3", prefix+"6"
		n := withStandingRight(t, Version13, networkID, former)
		n.addOther(networkID)
		n.do(n.movedTo("old", last))
		n.refused(FailedPrecondition, addressField, n.movedTo("new", former))
		for _, step := range []any{&raftv1.DeleteShare{Id: "old", Force: true}, purgeOf("h1", "old-r1")} {
			n.do(step)
			n.refused(FailedPrecondition, addressField, n.movedTo("new", former))
			n.refused(FailedPrecondition, addressField, n.movedTo("new", last))
		}
		n.move(&raftv1.Transitions{Removals: []*raftv1.RemovalTransition{{ReplicaId: "old-r1"}}})
		n.do(n.movedTo("new", former))
		n.do(n.movedTo("new", last))
	}
}

func TestReservationHoldsForShareServersAndInOneNetwork(t *testing.T) {
	n := withStandingRight(t, Version13, "blue", "10.1.0.5") // it had the subnet's first address before
	n.do(&raftv1.DeleteShare{Id: "old", Force: true})
	n.addOther("blue")
	if got := n.getReplica("new-r1").GetShareServer().GetAddress(); got != "10.1.0.2" {
		t.Errorf("the share server has %s", got)
	}
	n.do(network("red", &tarnv1.Subnet{Id: "r", Cidr: "10.1.0.0/29", Tag: "front", SegmentationId: 8}))
	n.do(inNetwork("apart", "red"))
	n.available("apart-r1")
	n.do(n.movedTo("apart", "10.1.0.5"))
}

func TestHostWithAnAddressIsRemovedByAttestation(t *testing.T) {
	n := withStandingRight(t, Version13, "", "10.0.0.5")
	n.addOther("")
	n.do(&raftv1.DeleteShare{Id: "old", Force: true})
	n.refused(FailedPrecondition, "id", &raftv1.RemoveHost{Id: "h1"})
	n.do(&raftv1.RemoveHost{Id: "h1", Attested: true})
	n.do(n.movedTo("new", "10.0.0.5"))
}

func TestVersion12RemovesAHostWithAnAddress(t *testing.T) {
	n := withStandingRight(t, Version12, "", "10.0.0.5")
	alone := &raftv1.PledgingChange{ExpectedEpoch: 1, To: &tarnv1.Pledging{Version: "v", ReplicaIds: []string{"old-r1"}}}
	n.move(&raftv1.Transitions{Shares: []*raftv1.ShareTransition{{Id: "old", Pledging: alone}}})
	n.do(&raftv1.DeleteShare{Id: "old", Force: true})
	if o, _ := n.f.View().Removal("old-r1"); o.GetServiceAddress() != "10.0.0.5" {
		t.Errorf("the order is %v", o)
	}
	n.do(&raftv1.RemoveHost{Id: "h1"})
}
