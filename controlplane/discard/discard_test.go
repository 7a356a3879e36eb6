package discard_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/assignment"
	"tarn/controlplane/audit"
	"tarn/controlplane/discard"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	rw = tarnv1.AccessLevel_ACCESS_LEVEL_RW
	ro = tarnv1.AccessLevel_ACCESS_LEVEL_RO
)

// branch is a log that goes on from a state.
type branch struct {
	*raftfsm.FSM
	t *testing.T
}

func branchOf(t *testing.T, v *raftfsm.View) branch {
	var state bytes.Buffer
	b := branch{raftfsm.New(raftfsm.Config{}), t}
	if _, err := v.WriteTo(&state); err != nil {
		t.Fatal(err)
	}
	if err := b.Restore(io.NopCloser(&state)); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b branch) decide(_ context.Context, cmd *raftv1.Command) error {
	if needs := raftfsm.VersionOf(cmd); needs > b.View().CommandVersion() && cmd.GetSetCommandVersion() == nil {
		b.t.Fatalf("a node would halt at %v", cmd)
	}
	cmd.ProposedAt, cmd.Audit = timestamppb.Now(), audit.Note(cmd)
	data, err := proto.Marshal(cmd)
	if err != nil {
		return err
	}
	if res := b.Apply(&raft.Log{Index: b.View().Index() + 1, Term: 1, Type: raft.LogCommand, Data: data}).(*raftfsm.Result); res.Err != nil {
		return res.Err
	}
	return nil
}

// do applies verbs as an operator's.
func (b branch) do(verbs ...proto.Message) {
	b.t.Helper()
	for _, verb := range verbs {
		cmd := &raftv1.Command{Actor: "user:ann/1"}
		fields := cmd.ProtoReflect().Descriptor().Oneofs().ByName("verb").Fields()
		for i := range fields.Len() {
			if fields.Get(i).Message() == verb.ProtoReflect().Descriptor() {
				cmd.ProtoReflect().Set(fields.Get(i), protoreflect.ValueOfMessage(verb.ProtoReflect()))
			}
		}
		if err := b.decide(b.t.Context(), cmd); err != nil {
			b.t.Fatalf("%T: %v", verb, err)
		}
	}
}

// record takes up a discarded log, and returns the text of its message.
func (b branch) record(log *tarnv1.DiscardedLog) string {
	b.t.Helper()
	leader := discard.Leader{View: b.View, Decide: b.decide}
	if err := errors.Join(leader.Record(b.t.Context(), log), leader.StateLosses(b.t.Context())); err != nil {
		b.t.Fatal(err)
	}
	m, _ := b.View().Message(log.GetId())
	return m.GetUserMessage()
}

// levelOf returns the access that a rule gives, which is unspecified for none.
func (b branch) levelOf(id string) tarnv1.AccessLevel {
	if rule, _ := b.View().AccessRule(id); !rule.GetDenied() {
		return rule.GetAccessLevel()
	}
	return tarnv1.AccessLevel_ACCESS_LEVEL_UNSPECIFIED
}

// fork is a share with a copy, three rules, two users and a join token, in two logs.
type fork struct {
	at          *raftfsm.View
	lost, kept  branch
	share       string
	owner, copy *tarnv1.Replica
}

func newFork(t *testing.T) *fork {
	s := apitest.New(t)
	share, secondary := s.AddPromotableShare(s.Operator())
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{
		Replicas: []*raftv1.ReplicaTransition{{Id: secondary.GetId(), HeadGuid: new(uint64(7))}},
	}}})
	f, b := &fork{share: share.GetId(), copy: secondary}, branchOf(t, s.FSM.View())
	f.owner, _ = b.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	b.do(f.allow("denied", "10.0.0.1"), f.allow("narrowed", "10.0.0.2"), f.allow("stays", "10.0.0.3"), user("bob", "b1"), user("eve", "e1"),
		&raftv1.PutJoinToken{Token: &raftv1.JoinToken{Hash: "j", Role: "agent", ExpiresAt: timestamppb.New(time.Now().Add(time.Hour))}})
	f.at, f.lost, f.kept = b.View(), branchOf(t, b.View()), branchOf(t, b.View())
	return f
}

func (f *fork) allow(id, client string) *raftv1.AllowAccess {
	return &raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{Id: id, ShareId: f.share, AccessType: "ip", AccessTo: client, AccessLevel: rw}}
}

func user(name, hash string) *raftv1.PutUser {
	end := timestamppb.New(time.Now().Add(time.Hour))
	return &raftv1.PutUser{TokenHash: hash, User: &tarnv1.User{Id: name, Name: name, Role: "operator", ExpiresAt: end}}
}

func (f *fork) discarded() *tarnv1.DiscardedLog { return discard.Compare(f.at, f.lost.View()) }

// withdraw takes rights away in the log that is discarded.
func (f *fork) withdraw() {
	renewal := user("bob", "b2")
	renewal.Renew = true
	s, _ := f.at.Share(f.share)
	squashed := proto.CloneOf(s)
	squashed.ExtraSpecs[extraspec.SquashKey], squashed.OwnSpecKeys = "all", []string{extraspec.SquashKey}
	f.lost.do(&raftv1.SetShareSpecs{Id: f.share, ExpectedRevision: s.GetRevision(), Promise: squashed},
		&raftv1.DenyAccess{Id: "denied"}, &raftv1.UpdateAccess{Id: "narrowed", AccessLevel: ro},
		&raftv1.RevokeUser{Id: "eve"}, renewal, &raftv1.RevokeJoinToken{Hash: "j"})
}

func (f *fork) checkWithdrawn(t *testing.T) {
	t.Helper()
	v := f.kept.View()
	s, _ := v.Share(f.share)
	if f.kept.levelOf("denied") != 0 || f.kept.levelOf("narrowed") != ro || f.kept.levelOf("stays") != rw {
		t.Errorf("the rules are %v", slices.Collect(v.AccessRulesOfShare(f.share)))
	}
	if _, joins := v.JoinToken("j"); joins || !v.Revoked("eve") || v.TokenHash("bob") != "b2" {
		t.Errorf("the join token exists: %v; the users are %v", joins, slices.Collect(v.Users()))
	}
	if extraspec.Squash(s.GetExtraSpecs()) != tarnv1.Squash_SQUASH_ALL {
		t.Errorf("the specs are %v", s.GetExtraSpecs())
	}
}

// takeOver lets the copy take over in a log.
func (f *fork) takeOver(b branch) {
	b.do(&raftv1.PromoteReplica{
		Id: f.copy.GetId(), OpId: "op", Mode: tarnv1.PromotionMode_PROMOTION_MODE_FORCED, ExpectedEpoch: 1, AllowOutOfSync: true,
		Attestation: "it is off", Consent: &tarnv1.Consent{Reason: "it is off"},
	},
		&raftv1.CommitSeal{ShareId: f.share, OpId: "op", Epoch: 1, HeadGuid: 7},
		&raftv1.CommitProof{
			ShareId: f.share, OpId: "op", Epoch: 1, Proof: tarnv1.FencingProof_FENCING_PROOF_OPERATOR_ATTESTED,
			Loss: &tarnv1.LossReport{EpochFrom: 1, EpochTo: 2, KeptGuid: 7, Bound: "at_least"},
		},
		&raftv1.Activate{ShareId: f.share, OpId: "op", Epoch: 1, HeadGuid: 7})
}

func (f *fork) losses() []*tarnv1.Loss {
	s, _ := f.kept.View().Share(f.share)
	return s.GetLosses()
}

func TestWithdrawnRightsAreRepeatedOnce(t *testing.T) {
	f := newFork(t)
	f.withdraw()
	f.kept.do(f.allow("later", "10.0.0.4"), &raftv1.CreateLock{Lock: &tarnv1.Lock{
		Id: "l", ShareId: f.share, AccessRuleId: "denied", Action: tarnv1.LockAction_LOCK_ACTION_DELETE,
	}})
	text := f.kept.record(f.discarded())
	if f.checkWithdrawn(t); strings.Contains(text, "Not repeated: 10.") || f.kept.levelOf("later") != rw {
		t.Errorf("the later rule gives %v, and the message is %s", f.kept.levelOf("later"), text)
	}
	f.kept.do(&raftv1.UpdateAccess{Id: "narrowed", AccessLevel: rw})
	if f.kept.record(f.discarded()); f.kept.levelOf("narrowed") != rw {
		t.Error("a later decision is undone")
	}
}

func TestLeaderMayDieAtAnyStep(t *testing.T) {
	f := newFork(t)
	f.withdraw()
	f.takeOver(f.lost)
	unknown := errors.New("the outcome is unknown")
	leader := discard.Leader{View: f.kept.View, Decide: func(ctx context.Context, cmd *raftv1.Command) error {
		return errors.Join(f.kept.decide(ctx, cmd), unknown)
	}}
	for tries := 0; leader.Record(t.Context(), f.discarded()) != nil || leader.StateLosses(t.Context()) != nil; tries++ {
		if tries > 20 {
			t.Fatal("it does not end")
		}
	}
	if f.checkWithdrawn(t); len(f.losses()) != 1 {
		t.Errorf("the losses are %v", f.losses())
	}
}

func TestDeletedShareKeepsItsClientsButNotTheDeniedOne(t *testing.T) {
	f := newFork(t)
	f.lost.do(&raftv1.DenyAccess{Id: "denied"}, &raftv1.DeleteReplica{Id: f.copy.GetId(), Force: true},
		&raftv1.DeleteShare{Id: f.share, Force: true})
	text := f.kept.record(f.discarded())
	if f.kept.levelOf("denied") != 0 || f.kept.levelOf("stays") != rw || !strings.Contains(text, `share "docs" was deleted`) {
		t.Errorf("the rules are %v, and the message is %s", slices.Collect(f.kept.View().AccessRulesOfShare(f.share)), text)
	}
}

func TestTakeoverOfAnOlderReleaseStillHasItsDenialsAndLoss(t *testing.T) {
	f := newFork(t)
	f.withdraw()
	f.takeOver(f.lost)
	text := f.kept.record(discard.Compare(nil, f.lost.View()))
	if f.kept.levelOf("denied") != 0 || f.kept.levelOf("narrowed") != ro || !f.kept.View().Revoked("eve") || len(f.losses()) != 1 ||
		!strings.Contains(text, "incomplete") {
		t.Errorf("the losses are %v, and the message is %s", f.losses(), text)
	}
}

func TestOtherDecisionsAreNamed(t *testing.T) {
	f := newFork(t)
	f.lost.do(f.allow("new", "10.0.0.9"), user("joe", "j1"), &raftv1.DeleteReplica{Id: f.copy.GetId(), Force: true},
		&raftv1.CreateSnapshot{
			Snapshot: &tarnv1.Snapshot{Id: "snap", ShareId: f.share, Name: "kept"}, InstanceIds: map[string]string{f.owner.GetId(): "i"},
		})
	text := f.kept.record(f.discarded())
	for _, want := range []string{"10.0.0.9 was allowed rw", "joe", `snapshot "kept"`, `the replica of share "docs" on`, "tarn message delete"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in %s", want, text)
		}
	}
	if f.kept.levelOf("new") != 0 || strings.Contains(text, "j1") {
		t.Errorf("a client is allowed, or a secret is in %s", text)
	}
}

func TestLossIsStatedUntilItIsAcknowledged(t *testing.T) {
	f := newFork(t)
	f.takeOver(f.lost)
	if text := f.kept.record(f.discarded()); !strings.Contains(text, "lacks the writes") {
		t.Fatalf("the message is %s", text)
	}
	theirs, _ := f.lost.View().Share(f.share)
	if l := f.losses(); len(l) != 1 || l[0].GetReplicaId() != f.copy.GetId() ||
		!proto.Equal(l[0].GetReport().GetKeptCreatedAt(), theirs.GetFencing().GetLineage()[1].GetAt()) {
		t.Fatalf("the losses are %v", l)
	}
	if aside := (&tarnv1.DivergentCopy{Epoch: 1, CreatedAt: timestamppb.Now()}); !raftfsm.HoldsLoss(aside, f.losses()[0]) {
		t.Error("a divergent copy that is named after an earlier epoch does not count")
	}
	f.kept.do(&raftv1.AcknowledgeLoss{ShareId: f.share, Epoch: f.losses()[0].GetReport().GetEpochTo()})
	if f.kept.record(f.discarded()); len(f.losses()) > 0 {
		t.Errorf("after the acknowledgement: %v", f.losses())
	}
}

func TestOwnerThatOnlyTheSurvivorReplacedHasOneLoss(t *testing.T) {
	f := newFork(t)
	f.takeOver(f.kept)
	if text := f.kept.record(f.discarded()); text != "" || len(f.losses()) != 1 || f.losses()[0].GetDiscarded() {
		t.Errorf("the losses are %v, and the message is %s", f.losses(), text)
	}
}

func TestLongerPolicyHoldsUntilADayAfterTheAcknowledgement(t *testing.T) {
	f := newFork(t)
	f.lost.do(&raftv1.SetReplicaKeep{Id: f.copy.GetId(), Keep: "9y:1d"})
	holdsFor := func() time.Duration {
		all, _ := assignment.ForHost(f.kept.View(), f.copy.GetHostId())
		for _, rule := range all[0].GetKeep().GetRules() {
			if rule.GetUntil() != nil {
				return time.Until(rule.GetUntil().AsTime())
			}
		}
		return 0
	}
	if f.kept.record(f.discarded()); holdsFor() < 10*365*24*time.Hour {
		t.Errorf("it holds for %v", holdsFor())
	}
	if f.kept.do(&raftv1.DeleteMessage{Id: f.discarded().GetId()}); holdsFor().Round(time.Hour) != extraspec.KeepGrace {
		t.Errorf("after the acknowledgement it holds for %v", holdsFor())
	}
}

func TestRestoredShareIsNotDeletedForGood(t *testing.T) {
	f := newFork(t)
	f.kept.do(&raftv1.DeleteReplica{Id: f.copy.GetId(), Force: true}, &raftv1.SoftDeleteShare{Id: f.share, Keep: durationpb.New(time.Hour)})
	f.at, f.lost = f.kept.View(), branchOf(t, f.kept.View())
	f.lost.do(&raftv1.RestoreShare{Id: f.share})
	f.kept.record(f.discarded())
	if s, _ := f.kept.View().Share(f.share); s.GetScheduledToBeDeletedAt() != nil {
		t.Errorf("it goes at %v", s.GetScheduledToBeDeletedAt())
	}
}

func TestStoreKeepsALogUntilItIsRecorded(t *testing.T) {
	file := filepath.Join(t.TempDir(), "discarded")
	open := func() *discard.Store {
		s, err := discard.OpenStore(file)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	for _, id := range []string{"a", "b", "b"} {
		if err := open().Add(&tarnv1.DiscardedLog{Id: id}); err != nil {
			t.Fatal(err)
		}
	}
	if rest, err := open().Exchange([]string{"a"}); err != nil || len(rest) != 1 || !slices.Equal(open().IDs(), []string{"b"}) {
		t.Errorf("%v, %v, %v", rest, err, open().IDs())
	}
}

func TestRuleWhoseIDWasDeniedLongAgoStays(t *testing.T) {
	f := newFork(t)
	f.kept.do(&raftv1.DenyAccess{Id: "stays"})
	s, _ := f.kept.View().Share(f.share)
	var applied []*raftv1.ReplicaTransition
	for _, r := range f.kept.View().ReplicasOfShare(s.GetId()) {
		applied = append(applied, &raftv1.ReplicaTransition{Id: r.GetId(), AppliedAccessRevision: new(s.GetAccessRevision())})
	}
	f.kept.do(&raftv1.Transitions{Replicas: applied}, f.allow("stays", "10.0.0.3"))
	f.at, f.lost = f.kept.View(), branchOf(t, f.kept.View())
	if text := f.kept.record(f.discarded()); f.kept.levelOf("stays") != rw {
		t.Errorf("the client is denied, and the message is %s", text)
	}
}

func TestNewReadOnlyRuleIsRepeatedWhereItLimits(t *testing.T) {
	f := newFork(t)
	readOnly := func(id, client string) *raftv1.AllowAccess {
		allow := f.allow(id, client)
		allow.AccessRule.AccessLevel = ro
		return allow
	}
	f.kept.do(f.allow("net", "10.1.0.0/24"), f.allow("closed", "10.2.0.0/24"), readOnly("former", "10.1.0.6"))
	f.at, f.lost = f.kept.View(), branchOf(t, f.kept.View())
	f.lost.do(readOnly("within", "10.1.0.5"), &raftv1.DenyAccess{Id: "former"}, readOnly("again", "10.1.0.6"),
		&raftv1.DenyAccess{Id: "closed"}, readOnly("outside", "10.2.0.5"))
	text := f.kept.record(f.discarded())
	if f.kept.levelOf("within") != ro || f.kept.levelOf("again") != ro || f.kept.levelOf("outside") != 0 ||
		!strings.Contains(text, "Not repeated: 10.2.0.5 was allowed ro") || strings.Contains(text, "Not repeated: 10.1.") {
		t.Errorf("the message is %s", text)
	}
}
