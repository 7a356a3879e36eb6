package api

import (
	"cmp"
	"context"
	"maps"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ListShareServers implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) ListShareServers(ctx context.Context, req *tarnv1.ListNetworksRequest) (*tarnv1.ListShareServersResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	found, next := pageOf(maps.Values(shareServers(v)), req, proto.CloneOf)
	return &tarnv1.ListShareServersResponse{ShareServers: found, NextPageToken: next}, nil
}

// GetShareServer implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) GetShareServer(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.ShareServer, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	if server, ok := shareServers(v)[req.GetId()]; ok {
		return server, nil
	}
	return nil, gate.NotFound("share server", req.GetId())
}

// DeleteShareServer implements tarnv1connect.ShareNetworkServiceHandler.
func (s *networks) DeleteShareServer(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	server, err := s.GetShareServer(ctx, req)
	if err != nil {
		return nil, err
	}
	return nil, gate.Refused(cause.InUse, "id", "the share server is in use, and goes by itself with its last replica: `tarn share-server show %s` lists them", server.GetId())
}

// shareServers returns all share servers by id. They are not stored, but derived from the replicas.
func shareServers(v *raftfsm.View) map[string]*tarnv1.ShareServer {
	all := map[string]*tarnv1.ShareServer{}
	for n := range v.ShareNetworks() {
		for _, sub := range n.GetSubnets() {
			for r := range v.ReplicasInSubnet(sub.GetId()) {
				at := r.GetShareServer()
				h, _ := v.Host(r.GetHostId())
				server := cmp.Or(all[at.GetId()], &tarnv1.ShareServer{
					Id: at.GetId(), ProjectId: n.GetProjectId(), ShareNetworkId: n.GetId(), ShareNetworkName: n.GetName(),
					SubnetId: sub.GetId(), Host: h.GetName(), Address: at.GetAddress(), CreatedAt: at.GetCreatedAt(),
				})
				server.ReplicaIds, server.Status = append(server.ReplicaIds, r.GetId()), serverStatus(server.GetStatus(), h, r)
				all[at.GetId()] = server
			}
		}
	}
	return all
}

// serverStatus returns a share server's status after combining the status so far with one more of its
// replicas.
func serverStatus(sofar string, h *tarnv1.Host, r *tarnv1.Replica) string {
	deleting := r.GetStatus() == tarnv1.Status_STATUS_DELETING
	switch {
	case sofar == "error", h.GetState() != tarnv1.HostState_HOST_STATE_UP, r.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED:
		return "error"
	case sofar == "active", len(r.GetExportLocations()) > 0 && !deleting:
		return "active"
	case sofar == "creating", r.GetLaunchedAt() == nil && !deleting:
		return "creating"
	case sofar == "inactive", !deleting:
		return "inactive"
	}
	return "deleting"
}
