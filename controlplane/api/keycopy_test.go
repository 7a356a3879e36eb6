package api_test

import (
	"maps"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/assignment"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (s *server) addEncryptedType(name string, more map[string]string) *tarnv1.ShareType {
	specs := map[string]string{extraspec.ServersKey: "false", extraspec.ReplicationTypeKey: "readable", extraspec.EncryptionKey: "on"}
	maps.Copy(specs, more)
	kind, err := s.Operator().ShareTypes.CreateShareType(s.T.Context(), &tarnv1.CreateShareTypeRequest{Name: name, ExtraSpecs: specs})
	if err != nil {
		s.T.Fatal(err)
	}
	return kind
}

func TestNewEncryptedTypesCopyTheirKeys(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	for name, c := range map[string]struct {
		specs map[string]string
		want  tarnv1.KeyCopying
	}{
		"default":   {want: tarnv1.KeyCopying_KEY_COPYING_MADE},
		"forbidden": {specs: map[string]string{extraspec.CopyKeyKey: "never"}},
		"backup":    {specs: map[string]string{extraspec.ReplicationTypeKey: "dr", extraspec.BackupKey: "on", extraspec.CopyKeyKey: "always"}},
	} {
		if got := extraspec.KeyCopying(s.addEncryptedType(name, c.specs).GetExtraSpecs()); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestKeyOnOneHostIsAProblemUntilItIsSaved(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.givePool(s.AddHost("one", "az1"), extraspec.EncryptionKey)
	s.givePool(s.AddHost("two", "az2"), extraspec.EncryptionKey)
	share := s.AddShare(s.Operator(), s.addEncryptedType("safe", nil), "docs")
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	r, err := s.Operator().Replicas.CreateReplica(t.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId()})
	if err != nil {
		t.Fatal(err)
	}
	sequence := uint64(0)
	report := func(of *tarnv1.Replica, key tarnv1.KeyState) {
		sequence++
		replicas := []*tarnv1.ReplicaReport{{ReplicaId: of.GetId(), KeyState: key}}
		s.Soft.Report(&tarnv1.ReportRequest{HostId: of.GetHostId(), SessionId: "s", Sequence: sequence, Replicas: replicas}, time.Now().Add(aLongTest))
	}
	expect := func(want bool) {
		t.Helper()
		if s.hasProblem(tarnv1.ProblemKind_PROBLEM_KIND_KEY_UNSAVED, "--property key=saved") != want {
			t.Errorf("want the problem: %t, got %v", want, s.problems())
		}
	}
	report(owner, tarnv1.KeyState_KEY_STATE_AVAILABLE)
	report(r, tarnv1.KeyState_KEY_STATE_AVAILABLE)
	expect(false)
	report(r, tarnv1.KeyState_KEY_STATE_MISSING)
	expect(true)
	saved := &tarnv1.SetMetadataRequest{Id: share.GetId(), Metadata: map[string]string{"key": "saved"}}
	if _, err := s.Operator().Shares.SetShareMetadata(t.Context(), saved); err != nil {
		t.Fatal(err)
	}
	expect(false)
}

func TestOffsiteHostGetsNoKey(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	one, two, box := s.AddHost("one", "az1"), uuid.NewString(), uuid.NewString()
	s.givePool(one, extraspec.EncryptionKey)
	share := s.AddShare(s.Operator(), s.addEncryptedType("safe", nil), "docs")
	for name, id := range map[string]string{"two": two, "box": box} {
		h := apitest.HostRecord(id, name, name)
		h.Offsite, h.Pools[0].Capabilities[extraspec.EncryptionKey] = id == box, "true"
		s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: h}}})
		if _, err := s.Operator().Replicas.CreateReplica(t.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId(), OnlyHost: name}); err != nil {
			t.Fatal(err)
		}
		all, _ := assignment.ForHost(s.FSM.View(), id)
		if len(all) != 1 || (all[0].GetKeyCopying() == tarnv1.KeyCopying_KEY_COPYING_MADE) != (id == two) {
			t.Errorf("%s is assigned %v", name, all)
		}
	}
	all, _ := assignment.ForHost(s.FSM.View(), one)
	getsKey := map[string]bool{}
	for _, p := range all[0].GetPeers() {
		getsKey[p.GetHostId()] = p.GetGetsKey()
	}
	if !maps.Equal(getsKey, map[string]bool{two: true, box: false}) {
		t.Errorf("the owner's peers are %v", all[0].GetPeers())
	}
}
