package replicate

import (
	"context"
	"strconv"

	"tarn/agent/naming"
	"tarn/zfs"
)

// rootPending reports whether the assigned owner and mode of the root directory are not applied yet.
func (s *state) rootPending() bool {
	wish := s.a.GetRoot().GetRevision()
	return wish != 0 && wish != s.rooted && s.f.ds.Local(naming.MarkRoot) != strconv.FormatUint(wish, 10)
}

// setRoot applies the assigned owner and mode to the root directory, once per revision; afterwards
// clients may change them. The mark is set last, so a crash in between repeats the change, which for a
// new share happens before any client has access.
func (w *Worker) setRoot(ctx context.Context) error {
	wish := w.s.a.GetRoot()
	if err := w.cfg.Engine.SetRoot(ctx, w.l.dataset(), zfs.RootDir{UID: wish.GetUid(), GID: wish.GetGid(), Mode: wish.GetMode()}); err != nil {
		return err
	}
	if err := w.cfg.Engine.Set(ctx, w.l.dataset(), map[string]string{naming.MarkRoot: strconv.FormatUint(wish.GetRevision(), 10)}); err != nil {
		return err
	}
	w.s.rooted = wish.GetRevision()
	return nil
}
