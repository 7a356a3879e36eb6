package assignments

import (
	"bytes"
	"crypto/sha256"
	"log/slog"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"tarn/agent/workers/workerstest"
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
	s := &Saved{dataDir: t.TempDir()}
	sum := sha256.Sum256(wire)
	if err := os.WriteFile(s.file(), append(sum[:], wire...), 0o600); err != nil {
		t.Fatal(err)
	}
	loaded := ByReplica(s.Load())
	if len(loaded) != 2 || loaded["owner"].GetExports().GetServiceOnly() || !loaded["copy"].GetExports().GetServiceOnly() {
		t.Errorf("only the export of the copy must be withheld: %v", loaded)
	}
}

func TestSavedAssignmentsDeleteNothing(t *testing.T) {
	var log bytes.Buffer
	replicas := workerstest.Fixed{}
	s := &Saved{replicas: replicas, dataDir: t.TempDir(), log: slog.New(slog.NewTextHandler(&log, nil))}
	for id, as := range map[string]*tarnv1.Assignment{
		"copy":      {Role: tarnv1.Role_ROLE_SECONDARY, Established: true, RemovedSnapshots: []*tarnv1.WantedSnapshot{{}}},
		"deleted":   {Role: tarnv1.Role_ROLE_DELETING, Established: true},
		"reverting": {Role: tarnv1.Role_ROLE_ACTIVE, Established: true, Reverting: true},
		"new":       {Role: tarnv1.Role_ROLE_ACTIVE},
	} {
		as.ReplicaId, replicas[id] = id, as
	}
	s.save()
	if got := s.Load(); len(got) != 1 || got[0].GetReplicaId() != "copy" || len(got[0].GetRemovedSnapshots()) > 0 {
		t.Errorf("it resumes %v", got)
	}
	whole, _ := os.ReadFile(s.file())
	for _, text := range [][]byte{nil, whole[:len(whole)-1], bytes.Replace(whole, []byte("copy"), []byte("cozy"), 1)} {
		log.Reset()
		if err := os.WriteFile(s.file(), text, 0o600); err != nil || s.Load() != nil || !strings.Contains(log.String(), "damaged") {
			t.Errorf("%q: %v, %s", text, err, &log)
		}
	}
}
