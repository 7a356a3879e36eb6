package agent

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"tarn/zfs"
)

// sharingEvery is the interval between checks for datasets that ZFS itself exports.
const sharingEvery = 5 * time.Minute

// sharer lists the datasets that ZFS itself exports, with the responsible properties, and sets
// properties.
type sharer interface {
	Shared(ctx context.Context, root string) (map[string][]string, error)
	Set(ctx context.Context, name string, props map[string]string) error
}

// sharing switches off sharenfs and sharesmb where an administrator has enabled them on replicas. Such
// exports bypass the share's access rules, and work on secondaries and without a lease.
type sharing struct {
	storage sharer
	roots   []string // the base dataset of each pool
	log     *slog.Logger
}

// run calls look periodically until ctx ends.
func (s *sharing) run(ctx context.Context) error {
	ticker := time.NewTicker(sharingEvery)
	defer ticker.Stop()
	for {
		if err := s.look(ctx); err != nil && ctx.Err() == nil {
			s.log.Error("whether ZFS itself exports shares cannot be told, or mended", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// look checks all pools once, and switches off the exports that it finds. It skips pools that are
// unavailable or too old to have the properties.
func (s *sharing) look(ctx context.Context) error {
	var problems []error
	for _, root := range s.roots {
		shared, err := s.storage.Shared(ctx, root)
		if err != nil && !errors.Is(err, zfs.ErrNotExist) && !errors.Is(err, zfs.ErrPoolUnavailable) && !errors.Is(err, zfs.ErrInvalid) {
			problems = append(problems, err)
		}
		for dataset, props := range shared {
			off := map[string]string{}
			for _, p := range props {
				off[p] = "off"
			}
			if err := s.storage.Set(ctx, dataset, off); err != nil {
				problems = append(problems, err)
				continue
			}
			s.log.Warn("ZFS itself exported what is a share's, past its access rules, and does so no more: use access rules", "dataset", dataset, "properties", props)
		}
	}
	return errors.Join(problems...)
}
