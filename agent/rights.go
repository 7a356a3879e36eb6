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
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// rightsDir, in the data directory, holds one file for each replica that the next agent process may
// continue to serve. The files are not synced, because they are valid only until a reboot.
const rightsDir = "rights"

// savedRight is the content of a file in rightsDir.
type savedRight struct {
	Machine    string
	Right      lease.Right
	Assignment []byte
}

// savedRights saves rights to write for the next agent process: standing rights always, and leases
// only at a planned restart.
type savedRights struct {
	dir, machine string
	keeper       *lease.Keeper
	workers      *workers
	changed      signal // rights or assignments may have changed
	log          *slog.Logger

	mu    sync.Mutex
	files map[string]*tarnv1.Assignment // saved files by replica; a nil value marks an outdated file
}

// load restores the rights that the previous agent process saved into the keeper, and returns their
// assignments. deadman may be nil.
func (s *savedRights) load(deadman *lease.Deadman) (resumed []*tarnv1.Assignment, err error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read rights to write: %w", err)
	}
	for _, e := range entries {
		right, as, ok := s.read(e.Name())
		if s.files[e.Name()] = as; !ok || !right.Standing {
			ok = s.remove(e.Name()) == nil && ok // a lease may be resumed only once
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

// read parses a replica's file. It returns false if the file is damaged, is from another boot or
// of a pool that has been renamed, or holds an expired lease.
func (s *savedRights) read(id string) (lease.Right, *tarnv1.Assignment, bool) {
	saved, as := savedRight{}, &tarnv1.Assignment{}
	text, err := os.ReadFile(filepath.Join(s.dir, id))
	whole := err == nil && json.Unmarshal(text, &saved) == nil && proto.Unmarshal(saved.Assignment, as) == nil
	lasts := saved.Right.Standing || saved.Right.Until > lease.BootTime()
	_, here := s.workers.cfg.pool(as.GetPool())
	return saved.Right, as, whole && lasts && here && s.machine != "" && saved.Machine == s.machine && as.GetReplicaId() == id
}

// run keeps the files of standing rights up to date until ctx ends. It runs separately so that lease
// renewals never wait for the disk.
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
		_ = loop.Sleep(ctx, coalesce)
	}
}

// save writes and removes files to match the current standing rights, and also the current leases if
// leases is set. It returns the first error.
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

// write atomically replaces a replica's file. If writing fails, it removes the old file, whose access
// rules may be outdated.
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

// markEnded sets EndedStanding in the reports of replicas whose standing right has ended and is no
// longer saved on disk. If a save is in progress it does nothing, and a later report carries the
// information.
func (s *savedRights) markEnded(reports []*tarnv1.ReplicaReport) {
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
