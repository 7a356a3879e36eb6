package assignments

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"log/slog"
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

// After a save, the next one waits saveRest times as long as that took, and at least saveEvery.
const (
	saveRest  = 20
	saveEvery = 500 * time.Millisecond
)

// View reads the current assignments.
type View interface {
	Assignments() []*tarnv1.Assignment
	Assignment(replicaID string) *tarnv1.Assignment
}

// Saved keeps assignmentsFile.
type Saved struct {
	dataDir   string
	log       *slog.Logger
	replicas  View
	confirmed func(replicaID string)
	changed   loop.Signal
	sum       [sha256.Size]byte // of the file
	rules     Rules
}

// OpenSaved returns the keeper of the file, and the assignments that the previous agent has saved. confirmed is called with
// each replica whose report no longer waits for the file.
func OpenSaved(dataDir string, replicas View, confirmed func(replicaID string), log *slog.Logger) (*Saved, []*tarnv1.Assignment) {
	s := &Saved{
		dataDir:   dataDir,
		log:       log,
		replicas:  replicas,
		confirmed: confirmed,
		changed:   loop.NewSignal(),
		rules:     Rules{Awaited: loop.NewSignal()},
	}
	former := s.Load()
	s.rules.Add(func() []*tarnv1.Assignment { return former })
	return s, former
}

// SaveSoon makes Run write the file.
func (s *Saved) SaveSoon() { s.changed.Send() }

// HoldBack keeps a denial from being reported as applied while the file still admits the client.
func (s *Saved) HoldBack(reports []*tarnv1.ReplicaReport) {
	s.rules.HoldBack(reports, s.replicas.Assignment)
}

func (s *Saved) file() string {
	return filepath.Join(s.dataDir, assignmentsFile)
}

// resumable returns the part of assignments that may be obeyed without the leader: it creates, deletes, reverts and
// renames nothing.
func resumable(all []*tarnv1.Assignment) (safe []*tarnv1.Assignment) {
	for _, as := range all {
		steady := as.GetRole() == tarnv1.Role_ROLE_ACTIVE || as.GetRole() == tarnv1.Role_ROLE_SECONDARY
		if steady && as.GetEstablished() && !as.GetReverting() && !as.GetRecovering() && as.GetReplicationType() != tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE {
			safe = append(safe, WithoutDeletions(as))
		}
	}
	return safe
}

// WithoutDeletions returns an assignment without its orders to destroy, rename or put aside.
func WithoutDeletions(as *tarnv1.Assignment) *tarnv1.Assignment {
	if len(as.GetRemovedSnapshots()) > 0 || as.GetWantedDataset() != "" || as.GetDamagedGuid() != 0 {
		as = proto.CloneOf(as)
		as.RemovedSnapshots, as.WantedDataset, as.DamagedGuid = nil, "", 0
	}
	return as
}

// Run saves the assignments after each change until ctx ends. It spends at most a twentieth of the time on that, unless a
// report waits for it.
func (s *Saved) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			if len(s.changed) > 0 {
				s.save()
			}
			return nil
		case <-s.changed:
		case <-s.rules.Awaited:
		}
		begun := time.Now()
		for _, id := range s.save() {
			s.confirmed(id)
		}
		select {
		case <-ctx.Done():
		case <-time.After(max(saveRest*time.Since(begun), saveEvery)):
		case <-s.rules.Awaited:
			s.changed.Send()
		}
	}
}

// save removes the file if it cannot replace it: its retention policies and access rules may be outdated. It returns the
// replicas whose reports no longer wait.
func (s *Saved) save() (released []string) {
	all := s.rules.Add(func() []*tarnv1.Assignment { return resumable(s.replicas.Assignments()) })
	slices.SortFunc(all, func(a, b *tarnv1.Assignment) int { return cmp.Compare(a.GetReplicaId(), b.GetReplicaId()) })
	wire, err := proto.MarshalOptions{Deterministic: true}.Marshal(&tarnv1.AssignmentsResponse{Assignments: all})
	sum := sha256.Sum256(wire)
	if err == nil && sum != s.sum {
		err = durable.Replace(s.file(), append(sum[:], wire...))
	}
	if s.sum = sum; err != nil {
		clear(s.sum[:])
		stays := os.RemoveAll(s.file())
		s.log.Warn("the assignments are not saved for the next agent", "err", errors.Join(err, stays))
		if all = nil; stays != nil {
			return nil
		}
	}
	saved := ByReplica(all)
	return s.rules.Settle(func(id string) (*tarnv1.Assignment, bool) { return saved[id], true })
}

func ByReplica(all []*tarnv1.Assignment) map[string]*tarnv1.Assignment {
	byID := make(map[string]*tarnv1.Assignment, len(all))
	for _, as := range all {
		byID[as.GetReplicaId()] = as
	}
	return byID
}

// Load returns the saved assignments, or none if the file is missing or damaged. The exports of copies are withheld:
// their clients may have been denied while no agent ran.
func (s *Saved) Load() []*tarnv1.Assignment {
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
		s.log.Warn("the saved assignments are damaged, and are ignored: copies and backups wait for the control plane",
			"file", s.file(), "err", err)
		return nil
	}
	for _, as := range saved.GetAssignments() {
		if as.GetRole() == tarnv1.Role_ROLE_SECONDARY && as.GetExports() != nil {
			as.Exports.ServiceOnly = true // a copy has no service address
		}
	}
	return saved.GetAssignments()
}
