package demo

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// failOver kills the active replica's host while the copy is behind, and forces a failover to zone 1.
// It checks that the unreplicated writes are kept when the old host returns.
func (s *story) failOver(ctx context.Context) error {
	lost, err := s.hostOf(ctx, s.second)
	if err != nil {
		return err
	}
	heir, err := s.hostOf(ctx, s.first)
	if err != nil {
		return err
	}
	s.title("The copy misses a file, and then the share's host dies. The copy takes over by force.")
	dir, err := s.mountpoint(ctx, s.second)
	if err != nil {
		return err
	}
	if err := s.writeUnreplicated(ctx, heir, dir); err != nil {
		return err
	}
	if err := s.tarn(ctx, typed, "dev", "kill", lost); err != nil {
		return err
	}
	before := time.Now()
	if err := s.tarn(ctx, typed, "dev", "start", heir); err != nil {
		return err
	}
	if err := s.awaitReport(ctx, s.first, before); err != nil {
		return err
	}
	killed := time.Now()
	if err := s.tarn(ctx, typed, "promote", shareName, "--to", heir, "--force", "--reason", lost+" has crashed"); err != nil {
		return err
	}
	s.detail("   %s after the kill; most of it is the wait for the lost host's lease", time.Since(killed).Round(10*time.Millisecond))
	entries, err := os.ReadDir(dir)
	if err := s.check(err != nil || len(entries) == 0, "the share is no longer mounted on %s, so there is only one writer", lost); err != nil {
		return err
	}
	return s.rejoin(ctx, lost)
}

// writeUnreplicated kills the copy's host and then writes a file that exists only on the active
// replica.
func (s *story) writeUnreplicated(ctx context.Context, heir, dir string) error {
	if err := s.tarn(ctx, typed, "dev", "kill", heir); err != nil {
		return err
	}
	before, err := s.replica(ctx, s.second)
	if err != nil {
		return err
	}
	if err := s.files.Write(filepath.Join(dir, "written-alone"), 200_000); err != nil {
		return err
	}
	s.say("   the demo writes a file on %s, which the copy on %s misses", s.nodeOf(before), heir)
	return s.until(ctx, "a snapshot has the file", func(ctx context.Context) (bool, error) {
		now, err := s.replica(ctx, s.second)
		return now.GetObserved().GetHeadGuid() != before.GetObserved().GetHeadGuid(), err
	})
}

// awaitReport waits until a replica's host has reported on it after since. The host's state is not
// enough, because a dead host is listed as up for a while.
func (s *story) awaitReport(ctx context.Context, replica string, since time.Time) error {
	return s.until(ctx, "the copy's host reports", func(ctx context.Context) (bool, error) {
		r, err := s.replica(ctx, replica)
		return r.GetObserved().GetReportedAt().AsTime().After(since), err
	})
}

// rejoin restarts the lost host, and checks that it follows the new active replica and keeps a
// divergent copy.
func (s *story) rejoin(ctx context.Context, lost string) error {
	dir, err := s.mountpoint(ctx, s.first)
	if err != nil {
		return err
	}
	_, err = os.Stat(filepath.Join(dir, "written-alone"))
	if err := s.check(errors.Is(err, os.ErrNotExist), "the share goes on without the file that only %s had", lost); err != nil {
		return err
	}
	if err := s.files.Write(filepath.Join(dir, "new-times"), 100_000); err != nil {
		return err
	}
	s.title("The dead host returns as the copy. It keeps that file aside until you purge it.")
	if err := s.tarn(ctx, typed, "dev", "start", lost); err != nil {
		return err
	}
	var aside *tarnv1.DivergentCopy
	err = s.until(ctx, "the lost host follows, and lists what diverged", func(ctx context.Context) (bool, error) {
		r, err := s.replica(ctx, s.second)
		if copies := r.GetDivergentCopies(); len(copies) > 0 {
			aside = copies[0]
		}
		return aside != nil && r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC, err
	})
	if err != nil {
		return err
	}
	if err := s.sameBytes(ctx, s.first, s.second, lost+" follows the share again"); err != nil {
		return err
	}
	if err := s.check(true, "what only it had is kept as a divergent copy"); err != nil {
		return err
	}
	if s.cluster.Engine() != "" {
		err := s.tarn(ctx, hidden, "dev", "exec", lost, "zfs", "list", "-r", "-t", "all", "-o", "name,used,refer,origin", aside.GetDataset())
		if err != nil {
			return err
		}
	}
	return s.purge(ctx, aside)
}

// purge shows the divergent copy and deletes it.
func (s *story) purge(ctx context.Context, aside *tarnv1.DivergentCopy) error {
	guid := strconv.FormatUint(aside.GetGuid(), 10)
	if err := s.tarn(ctx, hidden, "replica", "divergent", "show", guid); err != nil {
		return err
	}
	if err := s.tarn(ctx, typed, "replica", "divergent", "purge", shareName, "--reason", "not needed", "--yes", "--wait"); err != nil {
		return err
	}
	r, err := s.replica(ctx, s.second)
	if err != nil {
		return err
	}
	return s.check(len(r.GetDivergentCopies()) == 0, "the divergent copy is gone")
}
