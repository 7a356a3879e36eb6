package manila_test

import (
	"maps"
	"net/http"
	"testing"

	"github.com/google/uuid"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestManilaNetworks: a project sees its own networks, and only operators see VLANs and servers.
func TestManilaNetworks(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	host := apitest.HostRecord(uuid.NewString(), "one", "a")
	maps.Copy(host.Capabilities, map[string]string{
		"driver_handles_share_servers": "false,true", "tarn:vlan_tags": "trunk", "share_servers": "true",
	})
	agent := s.Client(s.TLS(identity.Subject{Role: identity.RoleAgent, ID: host.GetId()}))
	if _, err := agent.Agent.Register(t.Context(), &tarnv1.RegisterRequest{Host: host}); err != nil {
		t.Fatal(err)
	}
	blue, err := s.Member("default").Networks.CreateShareNetwork(t.Context(), &tarnv1.CreateShareNetworkRequest{Name: "blue"})
	if err != nil {
		t.Fatal(err)
	}
	subnet := &tarnv1.Subnet{Cidr: "192.168.1.0/24", Tag: "trunk", SegmentationId: 101}
	if _, err := s.Operator().Networks.AddSubnet(t.Context(), &tarnv1.AddSubnetRequest{Id: blue.GetId(), Subnet: subnet}); err != nil {
		t.Fatal(err)
	}
	admin, member, other := s.manila(t, ""), s.manila(t, "default"), s.manila(t, "other")
	network := "/v2/share-networks/" + blue.GetId()
	share := `{"share":{"size":1,"share_proto":"NFS","share_type":"private","share_network_id":"` + blue.GetId() + `"}}`
	for _, a := range []ask{
		{admin, "2.95", "POST", "/v2/types", `{"share_type":{"name":"private","extra_specs":{"driver_handles_share_servers":true}}}`, http.StatusOK, ""},
		{member, "2.0", "GET", "/v2/share-networks", "", http.StatusOK, `"name":"blue"`},
		{member, "2.95", "GET", network, "", http.StatusOK, `"status":"active"`},
		{member, "2.95", "GET", network + "/subnets", "", http.StatusOK, `"segmentation_id":null`},
		{admin, "2.95", "GET", network + "/subnets", "", http.StatusOK, `"segmentation_id":101`},
		{other, "2.95", "GET", "/v2/share-networks/detail", "", http.StatusOK, `{"share_networks":[]}`},
		{other, "2.95", "GET", network, "", http.StatusNotFound, ""},
		{other, "2.95", "DELETE", network, "", http.StatusNotFound, ""},
		{other, "2.95", "POST", "/v2/shares", share, http.StatusNotFound, "share network"},
		{member, "2.95", "POST", "/v2/shares", share, http.StatusOK, `"share_network_id":"` + blue.GetId()},
		{admin, "2.95", "GET", "/v2/share-servers", "", http.StatusOK, `"backend_details":{"address":"192.168.1.2"}`},
		{member, "2.95", "GET", "/v2/share-servers", "", http.StatusOK, `{"share_servers":[]}`},
		{member, "2.95", "DELETE", network, "", http.StatusConflict, "delete it first"},
	} {
		a.check(t)
	}
}
