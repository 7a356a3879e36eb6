package cli

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestQuorumCountsVoters(t *testing.T) {
	servers := []*tarnv1.RaftServer{{Address: "a:1", Voter: true}, {Address: "b:1", Voter: true}, {Address: "c:1"}, {Address: "d:1", Voter: true}}
	for i, want := range []string{"if a stops", "if b dies, a goes on", "if a dies, b goes on", "2 of the 3"} {
		s := &tarnv1.ClusterStatus{RaftServers: servers[:i+1], ThirdVote: i%3 == 0, Node: &tarnv1.ControlNode{Name: "a", Other: &tarnv1.OtherNode{Name: "b"}}}
		if got := strings.Join(quorumLines(s), "\n"); !strings.Contains(got, want) {
			t.Errorf("%d nodes: %s", i+1, got)
		}
	}
}
