package stream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

// LastWrite identifies a source's newest snapshot in which a file or directory was written. A copy
// that is ahead of its source uses it to determine whether the source was only rolled back or has also
// received new writes.
type LastWrite struct {
	GUID    zfs.GUID  `json:"guid"`
	Created time.Time `json:"created"`
	// Shared is true if this snapshot is no newer than the newest one that source and receiver have in
	// common.
	Shared bool `json:"shared"`
	// Pruned is true if another tool takes snapshots of the source, and none of tarn's that the receiver has is left.
	Pruned bool `json:"pruned,omitempty"`
}

// ForkError wraps a DivergedError or ErrNoCommon and adds the source's last write.
type ForkError struct {
	Err       error
	LastWrite LastWrite
}

// Error implements error.
func (e *ForkError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *ForkError) Unwrap() error { return e.Err }

func withLastWrite(err error, header string) error {
	fork := &ForkError{Err: err}
	if json.Unmarshal([]byte(header), &fork.LastWrite) != nil {
		return err
	}
	return fork
}

// writeSearch caches the result of a search for the last write that started at the snapshot head. The
// next search stops at head. That saves work, and preserves the result if the snapshot with the write
// is destroyed, after which its changes would be attributed to the next snapshot.
type writeSearch struct {
	head  zfs.GUID
	found zfs.Version
	held  zfs.GUID
}

// addLastWrite adds the last-write header to a response that reports forked histories. It returns
// forked, or the error of the search, because the receiver must not decide without the last write.
func (s *Server) addLastWrite(ctx context.Context, answer http.Header, g Grant, req pullBody, forked error) error {
	versions, err := s.list(ctx, g)
	if err != nil {
		return err
	}
	snaps := zfs.History(versions).Snapshots()
	s.mu.Lock()
	before := s.writes[g.Dataset]
	s.mu.Unlock()
	found, err := s.lastWrite(ctx, snaps, before)
	if err != nil {
		return fmt.Errorf("look for the last write: %w", err)
	}
	held := before.held
	isOthers := g.NoHolds && naming.IsForeign(found.Name) // its tool has to be able to prune it
	if found.GUID != held && found.GUID != snaps.Newest().GUID && !isOthers {
		held = found.GUID
		// Hold the snapshot: if it were destroyed, its changes would be attributed to a later one
		// after a restart. The receiver's next step releases the hold.
		if err := s.cfg.Engine.Hold(ctx, naming.HoldStep+req.Replica, found.FullName()); err != nil {
			s.cfg.Logger.Warn("the snapshot with the last write is not held", "snapshot", found.FullName(), "err", err)
		}
	}
	s.mu.Lock()
	s.writes[g.Dataset] = writeSearch{snaps.Newest().GUID, found, held}
	s.mu.Unlock()
	last := LastWrite{GUID: found.GUID, Created: found.Creation, Pruned: isPruned(snaps, req.Have)}
	if diverged, ok := errors.AsType[*DivergedError](forked); ok {
		common, _ := find(versions, diverged.Common, true)
		last.Shared = found.CreateTXG <= common.CreateTXG
	}
	answer.Set(headerLastWrite, string(encode(last)))
	return forked
}

func isPruned(snaps zfs.History, have []zfs.GUID) bool {
	isCommon := func(v zfs.Version) bool { return naming.IsReplication(v.Name) && slices.Contains(have, v.GUID) }
	return slices.ContainsFunc(snaps, naming.ToolRuns) && !slices.ContainsFunc(snaps, isCommon)
}

func (s *Server) lastWrite(ctx context.Context, snaps []zfs.Version, before writeSearch) (zfs.Version, error) {
	for i, v := range slices.Backward(snaps) {
		if v.GUID == before.head {
			return before.found, nil
		}
		if i > 0 {
			if change, err := s.cfg.Engine.Compare(ctx, snaps[i-1], v); err != nil {
				return zfs.Version{}, err
			} else if change != zfs.ChangeData {
				continue
			}
		}
		return v, nil
	}
	return zfs.Version{}, nil
}
