package cli

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestStatusShowsOnlyVersionsThatDiffer(t *testing.T) {
	nodes := []*tarnv1.RaftServer{{Address: "a:1", Version: "0.8.0"}, {Address: "b:1"}}
	hosts := []*tarnv1.Host{{Name: "a", Version: "0.8.0"}, {Name: "b", Version: "0.7.0"}}
	var out strings.Builder
	printVersions(&out, nodes, hosts[:1])
	if out.Len() > 0 {
		t.Errorf("with one known version:\n%s", &out)
	}
	printVersions(&out, nodes, hosts)
	for _, want := range []string{"0.7.0: host b\n", "0.8.0: host a, node a:1\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing:\n%s", want, &out)
		}
	}
}
