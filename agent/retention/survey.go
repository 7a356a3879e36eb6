package retention

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"tarn/agent/catalog"
	"tarn/agent/naming"
	"tarn/zfs"
)

// SurveyEngine is the storage interface that a Survey needs.
type SurveyEngine interface {
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
	VersionsBelow(ctx context.Context, root string) (map[string][]zfs.Version, error)
}

// Survey lists all datasets and versions below a pool's root and shares the result among the pool's
// replicas. That costs two listings in total instead of several per replica. It is safe for concurrent
// use; a caller that arrives during a listing waits for it.
type Survey struct {
	engine SurveyEngine
	root   string

	mu    sync.Mutex
	begun time.Time // when the last listing started
	last  Listing
	err   error // error of the last listing
}

// Listing is the result of listing a pool. It is shared and must not be modified.
type Listing struct {
	// Begun is when the listing started. Later changes may be missing from it.
	Begun time.Time
	Asked catalog.Moment
	// Datasets are all datasets below the root, by name.
	Datasets map[string]zfs.Dataset
	// Versions are the versions of each dataset, by its name, for the replicas' catalogs.
	Versions map[string][]zfs.Version
	// Below maps each replica dataset that has children to the name of one of them.
	Below map[string]string
	// clones lists the clones of each snapshot, by the snapshot's full name.
	clones map[string][]string
}

// NewSurvey prepares the survey of root, the dataset above all replicas of a pool.
func NewSurvey(engine SurveyEngine, root string) *Survey {
	return &Survey{engine: engine, root: root}
}

// Since returns a listing that started at or after notBefore, and lists the pool if the cached one is
// older. Errors are cached too: callers that waited for a failed listing get its error and do not
// retry, because each attempt on hung storage takes long.
func (s *Survey) Since(ctx context.Context, notBefore time.Time) (Listing, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.begun.IsZero() && !s.begun.Before(notBefore) {
		return s.last, s.err
	}
	if ctx.Err() != nil { // cancelled while waiting for the mutex, as when many replicas are removed
		return Listing{}, ctx.Err()
	}
	begun := time.Now()
	last, err := s.list(ctx)
	if err != nil && ctx.Err() != nil {
		return Listing{}, err // do not cache this caller's cancellation for the others
	}
	s.begun, s.last, s.err = begun, last, err
	return last, err
}

func (s *Survey) list(ctx context.Context) (Listing, error) {
	seen := Listing{Datasets: map[string]zfs.Dataset{}, Begun: time.Now(), Asked: catalog.Now()}
	var err error
	if seen.Versions, err = s.engine.VersionsBelow(ctx, s.root); err != nil {
		return Listing{}, fmt.Errorf("list snapshots of pool: %w", err)
	}
	list, err := datasetsBelow(ctx, s.engine, s.root)
	for _, d := range list {
		seen.Datasets[d.Name] = d
	}
	seen.clones, seen.Below = clonesAmong(list), naming.Children(seen.Datasets)
	return seen, err
}

func datasetsBelow(ctx context.Context, engine SurveyEngine, root string) ([]zfs.Dataset, error) {
	list, err := engine.Datasets(ctx, root)
	if err != nil && !errors.Is(err, zfs.ErrNotExist) {
		return nil, fmt.Errorf("list datasets: %w", err)
	}
	return list, nil
}

func clonesAmong(list []zfs.Dataset) map[string][]string {
	clones := map[string][]string{}
	for _, d := range list {
		if d.Origin != "" {
			clones[d.Origin] = append(clones[d.Origin], d.Name)
		}
	}
	return clones
}

// clonesOf returns the clones of one dataset's snapshots, by snapshot name.
func (l Listing) clonesOf(dataset string) map[string][]string {
	mine := map[string][]string{}
	for snapshot, list := range l.clones {
		if name, ok := strings.CutPrefix(snapshot, dataset+"@"); ok {
			mine[name] = list
		}
	}
	return mine
}
