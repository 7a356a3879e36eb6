package cli

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestMemberIsToldToLoseItsPolicyIfTheLeaderSaysSo(t *testing.T) {
	for replaceable, want := range map[bool]string{true: "m loses its own policy", false: "m keeps its own policy"} {
		own := &tarnv1.MemberPolicy{Name: "m", Keep: "10y:1mo", OfReplica: true, Replaceable: replaceable}
		group := &tarnv1.Share{Histories: []*tarnv1.ReplicaHistory{{ReplicaId: "r", MemberPolicies: []*tarnv1.MemberPolicy{own}}}}
		var said strings.Builder
		(&app{stderr: &said}).printMembersBeside(group, &tarnv1.Replica{Id: "r"}, "7d:1d")
		if !strings.Contains(said.String(), want) {
			t.Errorf("got %q, want %q", said.String(), want)
		}
	}
}
