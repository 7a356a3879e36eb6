package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"google.golang.org/protobuf/proto"

	"tarn/agent/lease"
	tarnv1 "tarn/proto/tarn/v1"
)

// rightsDir below the data directory has a file for each replica that the next agent may go on
// serving. The files are not synced: they count on the same boot only.
const rightsDir = "rights"

// savedRight is the content of such a file.
type savedRight struct {
	Machine    string
	Right      lease.Right
	Assignment []byte
}

// savedRights leaves rights to write to the next agent: standing ones always, leases at a restart.
type savedRights struct {
	dir, machine string
	keeper       *lease.Keeper
	workers      *workers
	changed      signal // rights or assignments may have
	log          *slog.Logger

	mu    sync.Mutex
	files map[string]*tarnv1.Assignment // by replica; nil: its content is outdated
}

// load gives the keeper what the agent before has left, and returns the assignments of that.
// deadman may be nil.
func (s *savedRights) load(deadman *lease.Deadman) (resumed []*tarnv1.Assignment, err error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read rights to write: %w", err)
	}
	for _, e := range entries {
		right, as, ok := s.read(e.Name())
		if s.files[e.Name()] = as; !ok || !right.Standing {
			ok = s.remove(e.Name()) == nil && ok // a lease is handed over once
		}
		if !ok {
			continue
		}
		if !right.Standing && deadman != nil {
			deadman.Inherit([]lease.Armed{{Target: right.Target, Deadline: right.Until}})
		}
		s.keeper.Resume(right)
		resumed = append(resumed, as)
	}
	return resumed, nil
}

// read returns false for a file that is damaged, of another boot, or of a lease that has ended.
func (s *savedRights) read(id string) (lease.Right, *tarnv1.Assignment, bool) {
	saved, as := savedRight{}, &tarnv1.Assignment{}
	text, err := os.ReadFile(filepath.Join(s.dir, id))
	whole := err == nil && json.Unmarshal(text, &saved) == nil && proto.Unmarshal(saved.Assignment, as) == nil
	lasts := saved.Right.Standing || saved.Right.Until > lease.BootTime()
	return saved.Right, as, whole && lasts && s.machine != "" && saved.Machine == s.machine && as.GetReplicaId() == id
}

// run keeps the files of standing rights up to date until ctx ends. No renewal waits for it.
func (s *savedRights) run(ctx context.Context) error {
	for failing := false; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-s.changed:
		}
		err := s.save(false)
		if err != nil && !failing {
			s.log.Warn("a restart of the agent would interrupt its shares", "err", err)
		}
		failing = err != nil
		_ = wait(ctx, coalesce)
	}
}

// save makes the files equal to the standing rights, and to the leases if they are asked for.
func (s *savedRights) save(leases bool) (first error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.files {
		if right, ok := s.keeper.Right(id); !ok || !right.Standing {
			first = cmp.Or(first, s.remove(id))
		}
	}
	for _, right := range s.keeper.Rights(leases) {
		if as := s.workers.assignment(right.ReplicaID); as != nil && right.Epoch == as.GetEpoch() && s.files[right.ReplicaID] != as {
			first = cmp.Or(first, s.write(right, as))
		}
	}
	return first
}

// write replaces a file. After a failure it is gone: its access rules may be outdated.
func (s *savedRights) write(right lease.Right, as *tarnv1.Assignment) error {
	wire, err := proto.Marshal(as)
	if err != nil {
		return fmt.Errorf("encode assignment: %w", err)
	}
	text, err := json.Marshal(savedRight{s.machine, right, wire})
	if err != nil {
		return fmt.Errorf("encode right to write: %w", err)
	}
	next := filepath.Join(s.dir, "next")
	if err = errors.Join(os.MkdirAll(s.dir, 0o700), os.WriteFile(next, text, 0o600)); err == nil {
		err = os.Rename(next, filepath.Join(s.dir, right.ReplicaID))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("save right to write: %w", err), s.remove(right.ReplicaID))
	}
	s.files[right.ReplicaID] = as
	return nil
}

func (s *savedRights) remove(id string) error {
	if err := os.Remove(filepath.Join(s.dir, id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.files[id] = nil
		return fmt.Errorf("forget right to write: %w", err)
	}
	delete(s.files, id)
	return nil
}

// tellEnded says in reports which standing rights neither this agent nor the next one has any
// more. It does not wait for a disk: a later report says it then.
func (s *savedRights) tellEnded(reports []*tarnv1.ReplicaReport) {
	if !s.mu.TryLock() {
		return
	}
	defer s.mu.Unlock()
	for i, r := range reports {
		right, _ := s.keeper.Right(r.GetReplicaId())
		if _, saved := s.files[r.GetReplicaId()]; right.Ended != 0 && !saved {
			reports[i] = proto.CloneOf(r)
			reports[i].EndedStanding = right.Ended
		}
	}
}
