package demo

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"tarn/cmd/tarn/filetree"
	tarnv1 "tarn/proto/tarn/v1"
)

// pastName is the name of the share that is cloned from an earlier state.
const pastName = "past"

func (s *story) goBack(ctx context.Context) error {
	s.title("A directory is deleted on both replicas, and comes back from the history")
	dir, err := s.mountpoint(ctx, s.first)
	if err != nil {
		return err
	}
	reports := filepath.Join(dir, "reports")
	if err := errors.Join(s.files.Write(reports+"/january", 80_000), s.files.Write(reports+"/february", 80_000)); err != nil {
		return err
	}
	good, err := s.syncPoint(ctx)
	if err != nil {
		return err
	}
	if err := s.run(ctx, "rm", "-r", reports); err != nil {
		return err
	}
	if err := s.sameBytes(ctx, s.first, s.second); err != nil {
		return err
	}
	if err := s.restoreDir(ctx, good, reports); err != nil {
		return err
	}
	return errors.Join(s.tarn(ctx, "share", "delete", pastName, "--wait"), s.sameBytes(ctx, s.first, s.second))
}

// syncPoint waits until both replicas are equal and returns that time. It returns only in the next
// second, so that later changes get a later timestamp.
func (s *story) syncPoint(ctx context.Context) (time.Time, error) {
	if err := s.sameBytes(ctx, s.first, s.second); err != nil {
		return time.Time{}, err
	}
	at := time.Now()
	return at, s.until(ctx, "a second has passed", func(context.Context) (bool, error) { return time.Now().Unix() > at.Unix(), nil })
}

// restoreDir clones the share's state at the given time and copies dir back from the clone.
func (s *story) restoreDir(ctx context.Context, at time.Time, dir string) error {
	if err := s.tarn(ctx, "share", "history", shareName); err != nil {
		return err
	}
	if err := s.tarn(ctx, "share", "create", pastName, "--from", shareName, "--at", at.Format(time.RFC3339), "--zone", nextZone, "--wait"); err != nil {
		return err
	}
	found, err := s.api.Shares.ListShares(ctx, &tarnv1.ListSharesRequest{Name: pastName})
	if err != nil || len(found.GetShares()) != 1 {
		return errors.Join(errors.New("the clone is not listed"), err)
	}
	past, err := s.mountpoint(ctx, found.GetShares()[0].GetFencing().GetOwnerReplicaId())
	if err != nil {
		return err
	}
	past = filepath.Join(past, filepath.Base(dir))
	if err := s.run(ctx, "cp", "-a", past, dir); err != nil {
		return err
	}
	diff, _, err := filetree.Difference(past, dir)
	files, unread := os.ReadDir(dir)
	return errors.Join(err, unread, s.check(len(diff) == 0 && len(files) == 2, "both files are back"))
}

// run prints and runs a local program.
func (s *story) run(ctx context.Context, words ...string) error {
	return s.show(exec.CommandContext(ctx, words[0], words[1:]...), words...)
}
