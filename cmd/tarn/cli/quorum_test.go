package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestQuorumCountsVoters(t *testing.T) {
	servers := []*tarnv1.RaftServer{{Address: "a:1", Voter: true}, {Address: "b:1", Voter: true}, {Address: "c:1"}, {Address: "d:1", Voter: true}}
	for i, want := range []string{"if a:1 stops", "if a:1 or b:1 stops", "if a:1 or b:1 stops", "2 of the 3"} {
		if got := quorumText(servers[:i+1]); !strings.Contains(got, want) {
			t.Errorf("%d nodes: %s", i+1, got)
		}
	}
}

func TestConfigurationIsKnownByItsName(t *testing.T) {
	file := filepath.Join(t.TempDir(), "controlplane.toml")
	if err := os.WriteFile(file, []byte(`join = ["a:1"]`), 0o600); err != nil {
		t.Fatal(err)
	}
	if kind, err := kindOfFile(file); kind != "controlplane" {
		t.Error(kind, err)
	}
}
