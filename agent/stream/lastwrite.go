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

// LastWrite is the newest snapshot of a source in which a file or a directory was written. A copy
// that is ahead of its source learns from it whether the source was only rolled back, or has gone on
// in another way.
type LastWrite struct {
	GUID    zfs.GUID  `json:"guid"`
	Created time.Time `json:"created"`
	// Shared says that it is no newer than the newest snapshot that the receiver has, too.
	Shared bool `json:"shared"`
}

// ForkError is a DivergedError or ErrNoCommon, with the source's last write. Released builds tell none.
type ForkError struct {
	Err       error
	LastWrite LastWrite
}

// Error implements error.
func (e *ForkError) Error() string { return e.Err.Error() }

// Unwrap gives Err.
func (e *ForkError) Unwrap() error { return e.Err }

func withLastWrite(err error, header string) error {
	fork := &ForkError{Err: err}
	if json.Unmarshal([]byte(header), &fork.LastWrite) != nil {
		return err
	}
	return fork
}

// searched is the result of a search for the last write, which began at head. The next one ends there.
// That saves work, and it keeps the answer when the snapshot with the write is destroyed, whose
// changes then count as its successor's.
type searched struct {
	head  zfs.GUID
	found zfs.Version
	held  zfs.GUID
}

// tellLastWrite adds the last write to the answer that histories have forked. It returns forked, or
// why the search failed: the receiver must not decide without it.
func (s *Server) tellLastWrite(ctx context.Context, answer http.Header, g Grant, receiver string, forked error) error {
	versions, err := s.cfg.Engine.Versions(ctx, g.Dataset)
	if err != nil {
		return fmt.Errorf("list versions: %w", err)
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
	if found.GUID != held && found.GUID != snaps.Newest().GUID {
		held = found.GUID
		// Without this snapshot its changes would count as a later one's, after a restart. The receiver's
		// next step releases the hold.
		if err := s.cfg.Engine.Hold(ctx, naming.HoldStep+receiver, found.FullName()); err != nil {
			s.cfg.Logger.Warn("the snapshot with the last write is not held", "snapshot", found.FullName(), "err", err)
		}
	}
	s.mu.Lock()
	s.writes[g.Dataset] = searched{snaps.Newest().GUID, found, held}
	s.mu.Unlock()
	last := LastWrite{GUID: found.GUID, Created: found.Creation}
	if diverged, ok := errors.AsType[*DivergedError](forked); ok {
		common, _ := find(versions, diverged.Common, true)
		last.Shared = found.CreateTXG <= common.CreateTXG
	}
	answer.Set(headerLastWrite, string(encode(last)))
	return forked
}

func (s *Server) lastWrite(ctx context.Context, snaps []zfs.Version, before searched) (zfs.Version, error) {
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
