package apitest

import (
	"context"
	"crypto/tls"

	"github.com/google/uuid"

	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/internal/release"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// AddHost registers a storage host with one pool and returns its id.
func (s *Server) AddHost(name, zone string) string {
	s.T.Helper()
	id := uuid.NewString()
	agent := s.Client(s.TLS(identity.Subject{Role: identity.RoleAgent, ID: id}))
	if _, err := agent.Agent.Register(context.Background(), &tarnv1.RegisterRequest{Host: HostRecord(id, name, zone)}); err != nil {
		s.T.Fatal(err)
	}
	return id
}

// HostRecord returns the registration of a host with one pool.
func HostRecord(id, name, zone string) *tarnv1.Host {
	return &tarnv1.Host{
		Id: id, Name: name, AvailabilityZone: zone, Address: "127.0.0.1:7500", Backend: "dir", SessionId: "first",
		FenceClass: tarnv1.FenceClass_FENCE_CLASS_HELPER, Release: uint32(release.Current), Capabilities: constantFlags(),
		Pools: []*tarnv1.Pool{{
			Name: "tank", ReplicationDomain: "test", TotalCapacityGib: 100_000, FreeCapacityGib: 100_000,
			ReplicationTypes: []tarnv1.ReplicationType{tarnv1.ReplicationType_REPLICATION_TYPE_READABLE},
			StorageProtocol:  "NFS", Health: "ONLINE", MaxOverSubscriptionRatio: 1,
			Capabilities: map[string]string{"snapshot_support": "true"},
		}},
	}
}

// constantFlags returns the capabilities that do not depend on a host's storage, NFS server or network.
func constantFlags() map[string]string {
	flags := map[string]string{}
	for _, name := range []string{
		"standing_rights", "pledges", "in_place", "tree_past", "recovery", "recovery_check", "offers", "removal_check",
		"target_check", "keeps_names", "tarn:backup", "tarn:one_instant", "tarn:anonuid", "revert_to_snapshot_support",
	} {
		flags[name] = "true"
	}
	return flags
}

// AddShareType creates a type of readable replicas with snapshot support.
func (s *Server) AddShareType(op *client.Client, name string) *tarnv1.ShareType {
	s.T.Helper()
	kind, err := op.ShareTypes.CreateShareType(context.Background(), &tarnv1.CreateShareTypeRequest{
		Name: name,
		ExtraSpecs: map[string]string{
			"driver_handles_share_servers": "false", "replication_type": "readable", "snapshot_support": "true",
		},
	})
	if err != nil {
		s.T.Fatal(err)
	}
	return kind
}

// MakeAvailable makes a share's replicas available, as the leader's loop would.
func (s *Server) MakeAvailable(shareID string) {
	s.T.Helper()
	batch := &raftv1.Transitions{}
	for _, r := range s.FSM.View().ReplicasOfShare(shareID) {
		batch.Replicas = append(batch.Replicas, &raftv1.ReplicaTransition{Id: r.GetId(), Status: tarnv1.Status_STATUS_AVAILABLE})
	}
	if _, err := s.Log.Propose(context.Background(), &raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: batch}}); err != nil {
		s.T.Fatal(err)
	}
}

// MarkInSync records a replica as in sync, as the leader's loop would.
func (s *Server) MarkInSync(id string) {
	s.T.Helper()
	batch := &raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{Id: id, ReplicaState: tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC}}}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: batch}})
}

// AddShare creates a share and makes it available.
func (s *Server) AddShare(cl *client.Client, kind *tarnv1.ShareType, name string) *tarnv1.Share {
	s.T.Helper()
	share, err := cl.Shares.CreateShare(context.Background(), &tarnv1.CreateShareRequest{Name: name, SizeGib: 2, ShareType: kind.GetId()})
	if err != nil {
		s.T.Fatal(err)
	}
	s.MakeAvailable(share.GetId())
	return share
}

// AnonymousTLS returns a client configuration without a certificate.
func (s *Server) AnonymousTLS() *tls.Config {
	conf := s.TLS(OperatorSubject())
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &tls.Certificate{}, nil }
	return conf
}

// MustPropose applies cmd without going through the API, and fails the test if it is refused.
func (s *Server) MustPropose(cmd *raftv1.Command) {
	s.T.Helper()
	if res, err := s.Log.Propose(s.T.Context(), cmd); err != nil || res.Err != nil {
		s.T.Fatalf("%v, %v", err, res)
	}
}

// AddPromotableShare creates two hosts and a share with a replica on each. It returns the share
// and its secondary.
func (s *Server) AddPromotableShare(op *client.Client) (*tarnv1.Share, *tarnv1.Replica) {
	s.T.Helper()
	s.AddHost("one", "az1")
	s.AddHost("two", "az2")
	share := s.AddShare(op, s.AddShareType(op, "gold"), "docs")
	r, err := op.Replicas.CreateReplica(s.T.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId()})
	if err != nil {
		s.T.Fatal(err)
	}
	s.MakeAvailable(share.GetId())
	return share, r
}

// Fencing returns the stored fencing state of share.
func (s *Server) Fencing(share *tarnv1.Share) *tarnv1.Fencing {
	stored, _ := s.FSM.View().Share(share.GetId())
	return stored.GetFencing()
}
