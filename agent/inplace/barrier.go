package inplace

import (
	"context"
	"os"
	"path"
	"strconv"

	"tarn/agent/barrier"
)

// changesDirectories reports whether the store may change the directories of the host.
func (s *Store) changesDirectories() bool { return s.cfg.Unsealed != nil && !s.cfg.NoPaths }

// makeBase implements MakeBase.
func (s *Store) makeBase(base string) error {
	dir, known := s.cfg.Bases[base]
	if !known || !s.cfg.ClosesBases || !s.changesDirectories() {
		return nil
	}
	return barrier.MakeBase(dir)
}

// raiseBarrier implements RaiseBarrier.
func (s *Store) raiseBarrier(ctx context.Context, r Record, group string) error {
	if r.Nested || !s.changesDirectories() {
		return nil
	}
	mountpoint, err := s.futureMountpoint(ctx, r)
	if mountpoint == "" || err != nil {
		return err
	}
	gid, err := strconv.ParseUint(group, 10, 31)
	if err != nil {
		return barrier.Raise(mountpoint, 0, 0o700)
	}
	return barrier.Raise(mountpoint, int(gid), 0o750)
}

// futureMountpoint returns the path of a new copy, and makes the directory above one that is inherited. It returns ""
// if that is another dataset's root.
func (s *Store) futureMountpoint(ctx context.Context, r Record) (string, error) {
	if r.Path != "" {
		return r.Path, nil
	}
	parent, err := s.cfg.Engine.Dataset(ctx, path.Dir(r.Dataset))
	if err != nil || parent.CanMount != "off" || !path.IsAbs(parent.Mountpoint) {
		return "", err
	}
	return path.Join(parent.Mountpoint, path.Base(r.Dataset)), os.MkdirAll(parent.Mountpoint, 0o755)
}
