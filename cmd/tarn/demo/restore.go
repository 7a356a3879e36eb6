package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"tarn/cmd/tarn/filetree"
)

func (s *story) goBack(ctx context.Context) error {
	s.title("At the share's mountpoint, a user deletes a directory and gets it back from the history.")
	dir, err := s.mountpoint(ctx, s.first)
	if err != nil {
		return err
	}
	reports := filepath.Join(dir, "reports")
	if err := errors.Join(s.files.Write(reports+"/january", 80_000), s.files.Write(reports+"/february", 80_000)); err != nil {
		return err
	}
	if err := s.sameBytes(ctx, s.first, s.second, "both hosts have the new directory reports"); err != nil {
		return err
	}
	kept := filepath.Join(s.cfg.Dir, "reports")
	if err := os.CopyFS(kept, os.DirFS(reports)); err != nil {
		return err
	}
	remove := call{cmd: exec.CommandContext(ctx, "rm", "-r", "reports"), words: []string{"rm", "-r", "reports"}}
	if err := s.runInShare(ctx, typed, remove); err != nil {
		return err
	}
	if err := s.sameBytes(ctx, s.first, s.second, "it is gone from the copy, too"); err != nil {
		return err
	}
	if err := s.runInShare(ctx, withTable, s.tarnCall(ctx, "file", "history", ".")); err != nil {
		return err
	}
	if err := s.runInShare(ctx, typed, s.tarnCall(ctx, "file", "restore", "reports")); err != nil {
		return err
	}
	diff, _, err := filetree.Difference(kept, reports)
	if err := errors.Join(err, os.RemoveAll(kept)); err != nil {
		return err
	}
	if err := s.check(len(diff) == 0, "its files are back as they were"); err != nil {
		return fmt.Errorf("%w: %s", err, strings.Join(diff, ", "))
	}
	return s.sameBytes(ctx, s.first, s.second, "the copy has them again")
}

// runInShare runs a command in the directory of the first replica. A host with real pools has mounts of its own.
func (s *story) runInShare(ctx context.Context, v view, c call) error {
	r, err := s.replica(ctx, s.first)
	if err != nil {
		return err
	}
	c.host, c.cmd.Dir = s.nodeOf(r), r.GetObserved().GetMountpoint()
	s.detail("\n   on %s, in %s:", c.host, c.cmd.Dir)
	return s.run(v, c)
}
