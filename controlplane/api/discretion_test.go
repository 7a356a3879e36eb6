package api_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestChosenIDsTellNothingOfOtherProjects: an id that another project has is as good as a
// free one, until nothing else is wrong with the request.
func TestChosenIDsTellNothingOfOtherProjects(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, blue, red := s.Operator(), s.Member("blue"), s.Member("red")
	s.AddHost("one", "az1")
	s.AddHost("two", "az2")
	ids := s.projectRecords(op, blue)
	mine := s.AddShare(red, s.AddShareType(op, "silver"), "mine")
	create := map[string]func(id, share string) error{
		"share": func(id, kind string) error {
			if kind == mine.GetId() {
				kind = "silver"
			}
			return second(red.Shares.CreateShare(t.Context(), &tarnv1.CreateShareRequest{Id: id, SizeGib: 1, ShareType: kind}))
		},
		"replica": func(id, share string) error {
			return second(red.Replicas.CreateReplica(t.Context(), &tarnv1.CreateReplicaRequest{Id: id, ShareId: share}))
		},
		"snapshot": func(id, share string) error {
			return second(red.Snapshots.CreateSnapshot(t.Context(), &tarnv1.CreateSnapshotRequest{Id: id, ShareId: share}))
		},
		"rule": func(id, share string) error {
			return second(red.AccessRules.AllowAccess(t.Context(), &tarnv1.AllowAccessRequest{Id: id, ShareId: share, AccessTo: "192.0.2.1"}))
		},
	}
	none := uuid.NewString()
	for kind, make := range create {
		taken, free := make(ids[kind], none), make(uuid.NewString(), none)
		if connect.CodeOf(taken) != connect.CodeNotFound || taken.Error() != free.Error() {
			t.Errorf("%s that cannot be made: %v, with a free id %v", kind, taken, free)
		}
		err := make(ids[kind], mine.GetId())
		if connect.CodeOf(err) != connect.CodeInvalidArgument || strings.Contains(err.Error(), "exist") {
			t.Errorf("%s: %v", kind, err)
		}
		id := uuid.NewString()
		for range 2 { // the second time is a repetition
			if err := make(id, mine.GetId()); err != nil {
				t.Errorf("%s in the own project: %v", kind, err)
			}
		}
	}
}

// TestPlacementsTellMembersNoPools: numbers and reasons, not whose room it is.
func TestPlacementsTellMembersNoPools(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, blue := s.Operator(), s.Member("blue")
	s.AddHost("one", "az1")
	s.AddHost("two", "az2")
	s.AddShareType(op, "gold")
	ask := func(c *client.Client) (string, *tarnv1.PlacementFailure) {
		_, err := c.Shares.CreateShare(t.Context(), &tarnv1.CreateShareRequest{SizeGib: 1, ShareType: "gold", AvailabilityZone: "az3"})
		detail, _ := client.Detail[*tarnv1.PlacementFailure](err)
		return err.Error(), detail
	}
	text, detail := ask(blue)
	if len(detail.GetRefusals()) != 0 || detail.GetRefusedBy()["zone"] != 2 || !strings.HasSuffix(text, "of 2 pools 2 are in another zone") {
		t.Errorf("a member hears %q, %v", text, detail)
	}
	if text, detail := ask(op); len(detail.GetRefusals()) != 2 || detail.GetRefusals()[0].GetPool() != "one@dir#tank" {
		t.Errorf("an operator hears %q, %v", text, detail)
	}
}

// TestMembersReadTheirOwnWords: a message that names processes or clients does so to operators.
func TestMembersReadTheirOwnWords(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, blue := s.Operator(), s.Member("blue")
	id := uuid.NewString()
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Messages: []*tarnv1.UserMessage{
		{Id: id, ProjectId: "blue", UserMessage: "open, by pid 7 (vi)", MemberMessage: "open"},
	}}}})
	for want, c := range map[string]*client.Client{"open, by pid 7 (vi)": op, "open": blue} {
		one, err := c.Messages.GetMessage(t.Context(), &tarnv1.GetRequest{Id: id})
		if err != nil || one.GetUserMessage() != want || one.GetMemberMessage() != "" {
			t.Errorf("%v, %v, want %q", one, err, want)
		}
		list, err := c.Messages.ListMessages(t.Context(), &tarnv1.ListMessagesRequest{AllProjects: c == op})
		if err != nil || len(list.GetMessages()) != 1 || !proto.Equal(list.GetMessages()[0], one) {
			t.Errorf("%v, %v, want %v", list, err, one)
		}
	}
}
