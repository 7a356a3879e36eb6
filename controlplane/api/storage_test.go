package api_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/uuid"

	"tarn/controlplane/api/apitest"
	tarnv1 "tarn/proto/tarn/v1"
)

// loseStorage registers a host again, as an agent of 0.9 does whose zfs fails.
func (s *server) loseStorage(id string) {
	s.T.Helper()
	stored, _ := s.FSM.View().Host(id)
	h := apitest.HostRecord(id, stored.GetName(), stored.GetAvailabilityZone())
	h.Capabilities = map[string]string{
		"storage_engine": "zfs", "standing_rights": "true", "pledges": "true", "in_place": "true",
		"tarn:backup": "true", "tarn:anonuid": "true", "keeps_names": "true",
	}
	h.Pools[0].Health = "UNKNOWN"
	if _, err := s.agentOf(id).Register(s.T.Context(), &tarnv1.RegisterRequest{Host: h}); err != nil {
		s.T.Fatal(err)
	}
}

// wantStorageNamed expects the refusal for the storage of the host "broken".
func wantStorageNamed(t *testing.T, err error) {
	t.Helper()
	const want = "the storage of host broken does not answer: `tarn doctor` there"
	if connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func listNoCopies(*tarnv1.Inquiry) *tarnv1.InquiryAnswer {
	return &tarnv1.InquiryAnswer{Answer: &tarnv1.InquiryAnswer_Copies{Copies: &tarnv1.CopiesAnswer{}}}
}

func TestRecoveryNamesSilentStorage(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, ctx := s.Operator(), t.Context()
	sound, broken := s.AddHost("sound", "az1"), s.AddHost("broken", "az2")
	s.loseStorage(broken)
	for _, id := range []string{sound, broken} {
		if _, err := s.agentOf(id).Report(ctx, &tarnv1.ReportRequest{HostId: id, SessionId: "first"}); err != nil {
			t.Fatal(err)
		}
	}
	s.reporting(sound, s.agentOf(sound), listNoCopies)
	for name, req := range map[string]*tarnv1.RecoverSharesRequest{
		"to it":    {FromHost: "sound", ToHost: "broken", Names: []string{"docs"}, Beside: true},
		"from it":  {FromHost: "broken", ToHost: "sound", Names: []string{"docs"}, Beside: true},
		"its list": {FromHost: "broken", ToHost: "sound", List: true, DryRun: true},
	} {
		t.Run(name, func(t *testing.T) { wantStorageNamed(t, second(op.Replicas.RecoverShares(ctx, req))) })
	}
	list := &tarnv1.RecoverSharesRequest{FromHost: "sound", ToHost: "broken", List: true, DryRun: true}
	if _, err := op.Replicas.RecoverShares(ctx, list); err != nil {
		t.Errorf("the list of another host: %v", err)
	}
	check := &tarnv1.CheckRecoveryRequest{Host: "broken", Dataset: "tank/docs"}
	wantStorageNamed(t, second(op.Replicas.CheckRecovery(ctx, check)))
}

func TestReplicateNamesSilentStorage(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("sound", "az1")
	s.loseStorage(s.AddHost("broken", "az2"))
	for _, to := range []string{"sound", "broken"} {
		req := &tarnv1.ReplicateDatasetRequest{Dataset: "tank/x", ToHost: to, Recursive: true, OneInstant: true}
		wantStorageNamed(t, second(s.Operator().Shares.ReplicateDataset(t.Context(), req)))
	}
}

func TestRevertNamesSilentStorage(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, member, ctx := s.Operator(), s.Member("blue"), t.Context()
	host := s.AddHost("broken", "az1")
	share := s.AddShare(member, s.AddShareType(op, "gold"), "docs")
	s.loseStorage(host)
	revert := &tarnv1.RevertShareRequest{Id: share.GetId(), SnapshotId: uuid.NewString()}
	wantStorageNamed(t, second(op.Shares.RevertShare(ctx, revert)))
	_, err := member.Shares.RevertShare(ctx, revert)
	if err == nil || !strings.Contains(err.Error(), "the storage of the share's host") {
		t.Errorf("a member gets %v", err)
	}
}

func TestOneInstantNamesSilentStorage(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, ctx := s.Operator(), t.Context()
	host := uuid.NewString()
	record := apitest.HostRecord(host, "broken", "az1")
	record.Pools[0].ReplicationTypes = []tarnv1.ReplicationType{tarnv1.ReplicationType_REPLICATION_TYPE_DR}
	if _, err := s.agentOf(host).Register(ctx, &tarnv1.RegisterRequest{Host: record}); err != nil {
		t.Fatal(err)
	}
	kind := &tarnv1.CreateShareTypeRequest{Name: "tree", ExtraSpecs: map[string]string{
		"driver_handles_share_servers": "false", "replication_type": "dr", "tarn:quota": "none",
	}}
	if _, err := op.ShareTypes.CreateShareType(ctx, kind); err != nil {
		t.Fatal(err)
	}
	group, err := op.Shares.ManageShare(ctx, &tarnv1.ManageShareRequest{
		Dataset: "tank/x", Host: "broken", ShareType: "tree", InPlace: true, Path: "/tank/x", Tree: &tarnv1.Tree{},
	})
	if err != nil {
		t.Fatal(err)
	}
	s.MakeAvailable(group.GetId())
	s.loseStorage(host)
	req := &tarnv1.SetShareSpecsRequest{Id: group.GetId(), ExtraSpecs: map[string]string{"tarn:one_instant": "true"}}
	wantStorageNamed(t, second(op.Shares.SetShareSpecs(ctx, req)))
}
