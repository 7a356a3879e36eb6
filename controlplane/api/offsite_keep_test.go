package api_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestOffsiteCopyKeepsWhatItsShareKeeps(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, ctx := s.Operator(), t.Context()
	id := s.AddHost("one", "az1")
	home, _ := s.FSM.View().Host(id)
	box := proto.CloneOf(home)
	box.Id, box.Name, box.AvailabilityZone, box.Address, box.Offsite = "box", "box", "box", "", true
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: box}}})
	kind := s.AddShareType(op, "gold")
	for asked, want := range map[string]string{"": "90d:1d,3650d:30d,keep:before-", "7d:1d": "7d:1d"} {
		id := s.AddShare(op, kind, "docs"+asked).GetId()
		policy := map[string]string{extraspec.KeepKey: "30d:1d,10y:1mo,claim:autosnap_,keep:before-"}
		if _, err := op.Shares.SetShareSpecs(ctx, &tarnv1.SetShareSpecsRequest{Id: id, ExtraSpecs: policy}); err != nil {
			t.Fatal(err)
		}
		r, err := op.Replicas.CreateReplica(ctx, &tarnv1.CreateReplicaRequest{ShareId: id, OnlyHost: "box", Keep: asked})
		if err != nil {
			t.Fatal(err)
		}
		share, _ := s.FSM.View().Share(id)
		parsed, _ := extraspec.ParseKeep(want)
		wanted := parsed.Message()
		wanted.WithSource = asked == ""
		if got := extraspec.Keep(share, r); !proto.Equal(got, wanted) {
			t.Errorf("with %q it keeps %v", asked, got)
		}
	}
}
