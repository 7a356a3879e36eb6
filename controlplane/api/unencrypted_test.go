package api_test

import (
	"strings"
	"testing"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/api/apitest"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// givePool registers a host again, with capabilities of its pool.
func (s *server) givePool(hostID string, capabilities ...string) {
	h, _ := s.FSM.View().Host(hostID)
	h = proto.CloneOf(h)
	for _, c := range capabilities {
		h.Pools[0].Capabilities[c] = "true"
	}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: h}}})
}

func TestPreviewOfEncryptionAsksTheScheduler(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.givePool(s.AddHost("one", "az1"), extraspec.EncryptsCapability)
	member := s.Member("default")
	share := s.AddShare(member, s.AddShareType(s.Operator(), "gold"), "docs")
	s.givePool(s.AddHost("sealed", "az2"), extraspec.EncryptsCapability)
	s.AddHost("plain", "az3")
	for zone, want := range map[string]tarnv1.Unencrypted{"": 0, "az2": 0, "az3": tarnv1.Unencrypted_UNENCRYPTED_FROM_ENCRYPTED_POOL} {
		got, err := member.Replicas.PreviewReplicaEncryption(t.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId(), AvailabilityZone: zone})
		if err != nil || got.GetUnencrypted() != want || len(s.FSM.View().ReplicasOfShare(share.GetId())) != 1 {
			t.Errorf("a copy in the zone %q: %v, %v", zone, got, err)
		}
	}
	plain := &tarnv1.CreateReplicaRequest{ShareId: share.GetId(), AvailabilityZone: "az3"}
	_, checked := member.Replicas.CheckReplica(t.Context(), plain)
	if _, err := member.Replicas.CreateReplica(t.Context(), plain); !isUnencrypted(err) || !isUnencrypted(checked) {
		t.Errorf("a copy on a plain pool: %v; its dry run: %v", err, checked)
	}
	plain.Metadata = acceptance()
	if _, err := member.Replicas.CreateReplica(t.Context(), plain); err != nil {
		t.Errorf("an accepted copy on a plain pool: %v", err)
	}
}

func TestPreviewOfAClonesEncryption(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	const clones = "create_share_from_snapshot_support"
	s.givePool(s.AddHost("one", "az1"), extraspec.EncryptsCapability, clones)
	op := s.Operator()
	kind, err := op.ShareTypes.CreateShareType(t.Context(), &tarnv1.CreateShareTypeRequest{Name: "gold", ExtraSpecs: map[string]string{
		"driver_handles_share_servers": "false", "snapshot_support": "true", clones: "true",
	}})
	if err != nil {
		t.Fatal(err)
	}
	share := s.AddShare(op, kind, "docs")
	s.givePool(s.AddHost("plain", "az2"), clones)
	snap, err := op.Snapshots.CreateSnapshot(t.Context(), &tarnv1.CreateSnapshotRequest{ShareId: share.GetId()})
	if err != nil {
		t.Fatal(err)
	}
	taken := &raftv1.SnapshotTransition{
		SnapshotId: snap.GetId(), ReplicaId: s.Fencing(share).GetOwnerReplicaId(), Status: tarnv1.Status_STATUS_AVAILABLE, Guid: 7,
	}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Snapshots: []*raftv1.SnapshotTransition{taken}}}})
	for host, want := range map[string]tarnv1.Unencrypted{"": 0, "plain": tarnv1.Unencrypted_UNENCRYPTED_FROM_ENCRYPTED_POOL} {
		got, err := op.Shares.PreviewShareEncryption(t.Context(), &tarnv1.CreateShareRequest{SizeGib: 2, SnapshotId: snap.GetId(), OnlyHost: host})
		if err != nil || got.GetUnencrypted() != want {
			t.Errorf("a clone on the host %q: %v, %v", host, got, err)
		}
	}
	plain := &tarnv1.CreateShareRequest{SizeGib: 2, SnapshotId: snap.GetId(), OnlyHost: "plain"}
	if _, err := op.Shares.CreateShare(t.Context(), plain); !isUnencrypted(err) {
		t.Errorf("a clone on a plain pool: %v", err)
	}
	plain.Metadata = acceptance()
	if _, err := op.Shares.CreateShare(t.Context(), plain); err != nil {
		t.Errorf("an accepted clone on a plain pool: %v", err)
	}
}

func isUnencrypted(err error) bool { return err != nil && strings.Contains(err.Error(), "UNENCRYPTED") }

func acceptance() map[string]string { return map[string]string{"unencrypted": "accepted"} }

func TestSilentUnencryptedCopyStaysAProblem(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, r := s.AddPromotableShare(s.Operator())
	found := &raftv1.ReplicaTransition{Id: r.GetId(), Unencrypted: new(tarnv1.Unencrypted_UNENCRYPTED_BELOW_ENCRYPTED)}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{found}}}})
	if !s.hasProblem(tarnv1.ProblemKind_PROBLEM_KIND_COPY_UNENCRYPTED, "below an encrypted dataset") {
		t.Errorf("the problems are %v", s.problems())
	}
}

func TestUnsafeZFSIsAProblemWhereItSends(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	share, r := s.AddPromotableShare(s.Operator())
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	for _, of := range []*tarnv1.Replica{r, owner} {
		s.givePool(of.GetHostId(), extraspec.EncryptsCapability, extraspec.UnsafeSendsCapability)
		if s.hasProblem(tarnv1.ProblemKind_PROBLEM_KIND_ZFS_UNSAFE, "sends 1 dataset decrypted") != (of == owner) {
			t.Errorf("with the owner's pool: %t, the problems are %v", of == owner, s.problems())
		}
	}
}

func TestPlainCopyBelowAnEncryptedDatasetIsRefused(t *testing.T) {
	t.Parallel()
	s, host := newServer(t), uuid.NewString()
	op := s.Operator()
	s.AddHost("one", "az1")
	share := s.AddShare(op, s.AddShareType(op, "gold"), "docs")
	agent, record := s.agentOf(host), apitest.HostRecord(host, "two", "az2")
	record.Capabilities[extraspec.EncryptionKey] = "true"
	if _, err := agent.Register(t.Context(), &tarnv1.RegisterRequest{Host: record}); err != nil {
		t.Fatal(err)
	}
	locked := record.GetPools()[0].GetName() + "/locked"
	s.reporting(host, agent, func(*tarnv1.Inquiry) *tarnv1.InquiryAnswer {
		found := &tarnv1.ManageFinding{UnencryptedBelow: locked, Obstacle: "it does not exist"}
		return &tarnv1.InquiryAnswer{Answer: &tarnv1.InquiryAnswer_Manage{Manage: found}}
	})
	req := &tarnv1.CreateReplicaRequest{ShareId: share.GetId(), OnlyHost: "two", FromDataset: locked + "/docs"}
	if _, err := op.Replicas.CreateReplica(t.Context(), req); !isUnencrypted(err) || !strings.Contains(err.Error(), locked) {
		t.Errorf("without consent: %v", err)
	}
	req.Metadata = acceptance()
	if _, err := op.Replicas.CreateReplica(t.Context(), req); err != nil {
		t.Errorf("with consent: %v", err)
	}
}
