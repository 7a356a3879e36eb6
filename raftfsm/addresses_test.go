package raftfsm

import (
	"bytes"
	"fmt"
	"net/netip"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestSpaces(t *testing.T) {
	for _, c := range []struct {
		prefix, gateway string
		ranges          []string
		want            string // the size and the first address, or the field that is refused
	}{
		{"10.0.0.0/24", "10.0.0.1", nil, "253 10.0.0.2"},
		{"10.0.0.7/32", "", nil, "1 10.0.0.7"},
		{"10.0.0.0/24", "", []string{"10.0.0.9", " 10.0.0.3 - 10.0.0.4"}, "3 10.0.0.9"},
		{"FD00::/48", "fe80::1", nil, "4294967296 fd00::1"},
		{"10.0.0.1/24", "", nil, "prefix"},
		{"127.0.0.0/8", "", nil, "prefix"},
		{"10.0.0.0/24", "10.0.1.1", nil, "gateway"},
		{"10.0.0.0/24", "", []string{"10.0.0.9-10.0.0.255"}, "ranges"},
		{"10.0.0.0/24", "", []string{"10.0.0.9-20"}, "ranges"},
		{"10.0.0.0/24", "", []string{"10.0.0.1-10.0.0.5", "10.0.0.5"}, "ranges"},
	} {
		s, no := parseSpace("prefix", c.prefix, c.gateway, c.ranges)
		free, _ := s.free(nil)
		got := fmt.Sprint(s.size(), " ", free)
		if no != nil {
			got = no.Field
		}
		if got != c.want {
			t.Errorf("%v: %s", c, got)
		}
	}
}

// connected has the pool "front" and the network "blue", with six addresses each.
func connected(t tb) *node {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	for i := 1; i <= 2; i++ {
		h := host(i)
		h.Capabilities = map[string]string{addressTags: "front", vlanTags: "back,front"}
		n.do(&raftv1.RegisterHost{Host: h})
	}
	n.do(&tarnv1.AddressPool{Id: "p", Name: "front", Prefix: "10.0.0.0/29"})
	n.do(network("blue", &tarnv1.Subnet{Id: "b", Cidr: "10.1.0.0/29", Tag: "front", SegmentationId: 7}))
	return n
}

func network(id string, sub *tarnv1.Subnet) *tarnv1.ShareNetwork {
	return &tarnv1.ShareNetwork{Id: id, ProjectId: "p1", Subnets: []*tarnv1.Subnet{sub}}
}

func TestNetworksStayApart(t *testing.T) {
	n := connected(t)
	n.refused(FailedPrecondition, "ranges", &tarnv1.AddressPool{Id: "q", Name: "other", Prefix: "10.0.0.0/24"})
	n.refused(FailedPrecondition, "ranges", network("red", &tarnv1.Subnet{Id: "r", Cidr: "10.0.0.0/24", Tag: "front"}))
	n.refused(AlreadyExists, "segmentation_id", network("red", &tarnv1.Subnet{Id: "r", Cidr: "10.2.0.0/24", Tag: "front", SegmentationId: 7}))
	n.do(network("red", &tarnv1.Subnet{Id: "r", Cidr: "10.1.0.0/29", Tag: "front", SegmentationId: 8}))
	foreign := newShare("s", "readable")
	foreign.Share.ProjectId, foreign.Share.ShareNetworkId = "p2", "blue"
	n.refused(NotFound, "share_network", foreign)
}

func TestReleasedAddressRests(t *testing.T) {
	n := connected(t)
	n.share("s", "readable")
	for _, want := range "1234561" {
		n.do(n.promised("s", map[string]string{extraspec.AddressPoolKey: "front"}))
		if got := n.getShare("s").GetServiceAddress(); got.GetAddress() != "10.0.0."+string(want) || got.GetPath() != "/name-of-s" {
			t.Errorf("got %v, want .%c", got, want)
		}
		n.do(n.promised("s", nil))
	}
}

// With l3 the next host would announce the address without asking who has it.
func TestAddressIsReservedUntilItsHostHasDroppedIt(t *testing.T) {
	n := connected(t)
	n.do(&tarnv1.AddressPool{Id: "q", Name: "one", Tag: "front", Prefix: "10.9.0.1/32"})
	n.replicated("a", "readable")
	n.share("b", "readable")
	with := func(id, key, value string) any {
		return n.promised(id, map[string]string{extraspec.ReplicationTypeKey: "readable", key: value}, key)
	}
	applies := func(replica string, revision uint64) {
		n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{Id: replica, AppliedAccessRevision: &revision}}})
	}
	n.do(with("a", extraspec.AddressKey, "10.9.0.1"))
	taken := n.getShare("a").GetAccessRevision()
	n.do(with("a", "other", "x"))
	n.do(with("a", extraspec.AddressPoolKey, "one")) // its own former address
	n.do(with("a", extraspec.AddressPoolKey, "front"))
	applies("a-r1", taken)
	applies("a-r2", n.getShare("a").GetAccessRevision())
	n.refused(FailedPrecondition, "extra_specs."+extraspec.AddressKey, with("b", extraspec.AddressKey, "10.9.0.1"))
	n.refused(ResourceExhausted, "", with("b", extraspec.AddressPoolKey, "one"))
	if len(restored(t, dump(t, n.f.View())).View().reservedAgainst(nil)) != 1 {
		t.Error("a snapshot forgets the reservation")
	}
	applies("a-r1", n.getShare("a").GetAccessRevision())
	n.do(with("b", extraspec.AddressKey, "10.9.0.1"))
}

func inNetwork(id, network string) *raftv1.CreateShare {
	c := newShare(id, "readable")
	c.Share.ShareNetworkId = network
	return c
}

func TestReleasedAddressOfASubnetRests(t *testing.T) {
	n := connected(t)
	for i, want := range []string{"10.1.0.1 10.1.0.2", "10.1.0.3 10.1.0.4", "10.1.0.5 10.1.0.6", "10.1.0.1 10.1.0.2"} {
		id := fmt.Sprint("s", i)
		n.do(inNetwork(id, "blue"))
		if got := n.getShare(id).GetServiceAddress().GetAddress() + " " + n.getReplica(id+"-r1").GetShareServer().GetAddress(); got != want {
			t.Errorf("share and server %d have %s, want %s", i, got, want)
		}
		n.do(&raftv1.DeleteShare{Id: id, Force: true})
	}
}

// A drain replaces a replica within its zone. Clients that are mounted there must keep the address.
func TestNewSubnetTakesNoAddressAway(t *testing.T) {
	n := connected(t)
	third := host(3) // in the zone of h1
	third.Capabilities = map[string]string{vlanTags: "front"}
	n.do(&raftv1.RegisterHost{Host: third})
	n.do(inNetwork("s", "blue"))
	n.available("s-r1")
	blue, _ := n.f.View().ShareNetwork("blue")
	blue = proto.CloneOf(blue)
	for i, zone := range []string{"z1", "z2"} {
		blue.Subnets = append(blue.Subnets, &tarnv1.Subnet{Id: zone, AvailabilityZone: zone, Cidr: fmt.Sprintf("10.2.%d.0/24", i), Tag: "front", SegmentationId: uint32(8 + i)})
	}
	n.do(blue)
	for i, want := range map[int]string{2: "z1", 3: "b"} {
		n.secondary("s", i)
		if got := subnetOf(n.getReplica(fmt.Sprint("s-r", i))); got != want {
			t.Errorf("the replica on h%d is in subnet %s, want %s", i, got, want)
		}
	}
}

func TestNoAddressIsGivenTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := connected(t)
		for i := range rapid.IntRange(1, 40).Draw(t, "steps") {
			n.try(addressStep(t, n, fmt.Sprint("r", i)))
			checkAddresses(t, n.f.View())
		}
		again := Restored(t, n.f.View()).View()
		if !bytes.Equal(dump(t, again), dump(t, n.f.View())) || len(again.usedIn("b")) != len(n.f.View().usedIn("b")) {
			t.Fatal("a snapshot gives another state")
		}
	})
}

func addressStep(t *rapid.T, n *node, replica string) any {
	id := fmt.Sprint("s", rapid.IntRange(0, 8).Draw(t, "share"))
	share, exists := n.f.View().Share(id)
	if !exists {
		c := newShare(id, "readable")
		c.Replica.Id, c.Share.ShareNetworkId = replica, rapid.SampledFrom([]string{"", "blue"}).Draw(t, "network")
		return c
	}
	n.try(&raftv1.ResetReplicaStatus{Id: share.GetFencing().GetOwnerReplicaId(), Status: tarnv1.Status_STATUS_AVAILABLE})
	with := func(key, value string) any {
		return n.promised(id, map[string]string{extraspec.ReplicationTypeKey: "readable", key: value}, key)
	}
	return rapid.SampledFrom([]any{
		with(extraspec.AddressPoolKey, "front"), with(extraspec.AddressKey, rapid.StringMatching(`10\.[01]\.0\.[0-7]`).Draw(t, "address")), with("other", "x"),
		&raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: replica, ShareId: id, HostId: rapid.StringMatching(`h[1-3]`).Draw(t, "host"), Pool: "dozer"}},
		&raftv1.DeleteShare{Id: id, Force: true},
	}).Draw(t, "step")
}

func checkAddresses(t *rapid.T, v *View) {
	holders := map[string]string{}
	for r := range v.Replicas() {
		s, _ := v.Share(r.GetShareId())
		if WantsAddress(s) != (s.GetServiceAddress() != nil) || v.ReplicaUnreachable(s, r) != "" {
			t.Fatalf("%v does not follow %v", s.GetServiceAddress(), r)
		}
		for holder, address := range map[string]string{s.GetId(): s.GetServiceAddress().GetAddress(), r.GetHostId(): r.GetShareServer().GetAddress()} {
			if address == "" {
				continue
			}
			if other, last := holders[address], netip.MustParseAddr(address).As4()[3]; other != "" && other != holder || last < 1 || last > 6 {
				t.Fatalf("%s is given to %q and %q", address, other, holder)
			}
			holders[address] = holder
		}
	}
}
