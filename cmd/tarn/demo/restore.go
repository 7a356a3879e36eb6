package demo

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"

	"tarn/cmd/tarn/filetree"
)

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
	if err := s.sameBytes(ctx, s.first, s.second); err != nil {
		return err
	}
	kept := filepath.Join(s.cfg.Dir, "reports")
	if err := os.CopyFS(kept, os.DirFS(reports)); err != nil {
		return err
	}
	if err := s.run(ctx, "rm", "-r", reports); err != nil {
		return err
	}
	if err := s.sameBytes(ctx, s.first, s.second); err != nil {
		return err
	}
	if err := cmp.Or(s.file(ctx, "history", ""), s.file(ctx, "restore", "reports")); err != nil {
		return err
	}
	diff, _, err := filetree.Difference(kept, reports)
	return errors.Join(err, os.RemoveAll(kept), s.check(len(diff) == 0, "both files are back"), s.sameBytes(ctx, s.first, s.second))
}

// file runs a verb of `tarn file` for a path in the first replica. A host with real pools has mounts of its own.
func (s *story) file(ctx context.Context, verb, path string) error {
	r, err := s.replica(ctx, s.first)
	if err != nil {
		return err
	}
	args := []string{"file", verb, filepath.Join(r.GetObserved().GetMountpoint(), path)}
	if s.cluster.Engine() != "" {
		args = append([]string{"dev", "exec", s.nodeOf(r), s.cfg.Binary}, args...)
	}
	return s.tarn(ctx, args...)
}

// run prints and runs a local program.
func (s *story) run(ctx context.Context, words ...string) error {
	return s.show(exec.CommandContext(ctx, words[0], words[1:]...), words...)
}
