package inplace

import (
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

// raiseBarrier implements RaiseBarrier. A copy at a mountpoint of its own may get neighbours that need no barrier.
func (s *Store) raiseBarrier(r Record, group string) error {
	if r.Path == "" || r.Nested || !s.changesDirectories() {
		return nil
	}
	gid, err := strconv.ParseUint(group, 10, 31)
	if err != nil {
		return barrier.Raise(r.Path, 0, 0o700)
	}
	return barrier.Raise(r.Path, int(gid), 0o750)
}
