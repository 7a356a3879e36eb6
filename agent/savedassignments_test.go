package agent

import (
	"crypto/sha256"
	"os"
	"testing"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// A client may have been denied while no agent ran, also within one boot.
func TestSavedAssignmentsExportNoCopy(t *testing.T) {
	wire, err := proto.Marshal(&tarnv1.AssignmentsResponse{Assignments: []*tarnv1.Assignment{
		{ReplicaId: "owner", Role: tarnv1.Role_ROLE_ACTIVE, Exports: &tarnv1.Exports{}},
		{ReplicaId: "copy", Role: tarnv1.Role_ROLE_SECONDARY, Exports: &tarnv1.Exports{}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	saved := &savedAssignments{cfg: Config{DataDir: t.TempDir()}}
	sum := sha256.Sum256(wire)
	if err := os.WriteFile(saved.file(), append(sum[:], wire...), 0o600); err != nil {
		t.Fatal(err)
	}
	loaded := byReplica(saved.load())
	if len(loaded) != 2 || loaded["owner"].GetExports().GetServiceOnly() || !loaded["copy"].GetExports().GetServiceOnly() {
		t.Errorf("only the export of the copy must be withheld: %v", loaded)
	}
}
