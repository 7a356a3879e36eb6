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
	if err := cmp.Or(s.tarn(ctx, "file", "history", dir), s.tarn(ctx, "file", "restore", reports)); err != nil {
		return err
	}
	diff, _, err := filetree.Difference(kept, reports)
	return errors.Join(err, os.RemoveAll(kept), s.check(len(diff) == 0, "both files are back"), s.sameBytes(ctx, s.first, s.second))
}

// run prints and runs a local program.
func (s *story) run(ctx context.Context, words ...string) error {
	return s.show(exec.CommandContext(ctx, words[0], words[1:]...), words...)
}
