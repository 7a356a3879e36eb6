package agent

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/internal/durable"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// assignmentsFile, in the data directory, has a SHA-256 and then the assignments with which an agent starts if no
// leader answers.
const assignmentsFile = "assignments"

// savedAssignments keeps assignmentsFile.
type savedAssignments struct {
	workers *workers
	changed signal
	sum     [sha256.Size]byte // of the file
}

func (s *savedAssignments) file() string {
	return filepath.Join(s.workers.cfg.DataDir, assignmentsFile)
}

// resumable returns the part of assignments that may be obeyed without the leader: it creates, deletes, reverts and
// renames nothing.
func resumable(all []*tarnv1.Assignment) (safe []*tarnv1.Assignment) {
	for _, as := range all {
		steady := as.GetRole() == tarnv1.Role_ROLE_ACTIVE || as.GetRole() == tarnv1.Role_ROLE_SECONDARY
		if steady && as.GetEstablished() && !as.GetReverting() && !as.GetRecovering() && as.GetReplicationType() != tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE {
			safe = append(safe, withoutDeletions(as))
		}
	}
	return safe
}

func withoutDeletions(as *tarnv1.Assignment) *tarnv1.Assignment {
	if len(as.GetRemovedSnapshots()) > 0 || as.GetWantedDataset() != "" || as.GetDamagedGuid() != 0 {
		as = proto.CloneOf(as)
		as.RemovedSnapshots, as.WantedDataset, as.DamagedGuid = nil, "", 0
	}
	return as
}

// run saves the assignments after each change until ctx ends, and spends at most a twentieth of the time on it.
func (s *savedAssignments) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			if len(s.changed) > 0 {
				s.save()
			}
			return nil
		case <-s.changed:
		}
		begun := time.Now()
		s.save()
		_ = loop.Sleep(ctx, max(gatherFactor*time.Since(begun), 5*coalesce))
	}
}

// save removes the file if it cannot replace it: its retention policies and access rules may be outdated.
func (s *savedAssignments) save() {
	all := resumable(s.workers.assignments())
	slices.SortFunc(all, func(a, b *tarnv1.Assignment) int { return cmp.Compare(a.GetReplicaId(), b.GetReplicaId()) })
	wire, err := proto.MarshalOptions{Deterministic: true}.Marshal(&tarnv1.AssignmentsResponse{Assignments: all})
	sum := sha256.Sum256(wire)
	if err == nil && sum != s.sum {
		err = durable.Replace(s.file(), append(sum[:], wire...))
	}
	if s.sum = sum; err != nil {
		clear(s.sum[:])
		s.workers.log.Warn("after a restart the agent would wait for the control plane", "err", errors.Join(err, os.RemoveAll(s.file())))
	}
}

// load returns the saved assignments, or none if the file is missing or damaged.
func (s *savedAssignments) load() []*tarnv1.Assignment {
	text, err := os.ReadFile(s.file())
	saved := &tarnv1.AssignmentsResponse{}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
	case len(text) < sha256.Size || [sha256.Size]byte(text) != sha256.Sum256(text[sha256.Size:]):
		err = errors.New("wrong checksum")
	default:
		err = proto.Unmarshal(text[sha256.Size:], saved)
	}
	if err != nil {
		s.workers.log.Warn("the saved assignments are damaged, and are ignored: copies and backups wait for the control plane", "file", s.file(), "err", err)
		return nil
	}
	return saved.GetAssignments()
}
