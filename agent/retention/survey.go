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

// SurveyEngine is the storage as a survey needs it.
type SurveyEngine interface {
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
	VersionsBelow(ctx context.Context, root string) (map[string][]zfs.Version, error)
}

// Survey lists everything below a pool's root once for all replicas of the pool, so
// that a look around costs two listings and not several per replica. Safe for
// concurrent use; whoever asks while a listing runs waits for it.
type Survey struct {
	engine SurveyEngine
	root   string

	mu    sync.Mutex
	begun time.Time // when the last listing was asked for
	last  Listing
	err   error // why there is none
}

// Listing is what one look at a pool found. Nobody changes it.
type Listing struct {
	// Begun is when the look began: what was done since may be missing.
	Begun time.Time
	Asked catalog.Moment
	// Datasets are all datasets below the root, by name.
	Datasets map[string]zfs.Dataset
	// Versions are the versions of each dataset, by its name, for the replicas' catalogs.
	Versions map[string][]zfs.Version
	// Below names one dataset below each replica's that has some.
	Below map[string]string
	// clones are the datasets that stand on a snapshot, by its full name.
	clones map[string][]string
}

// NewSurvey prepares the survey of root, the dataset above all replicas of a pool.
func NewSurvey(engine SurveyEngine, root string) *Survey {
	return &Survey{engine: engine, root: root}
}

// Since returns a listing that was begun at or after a moment, and makes one if there is
// none. Whoever waited for a listing that failed gets its error, and does not try again:
// on a storage that hangs each try takes long.
func (s *Survey) Since(ctx context.Context, notBefore time.Time) (Listing, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.begun.IsZero() && !s.begun.Before(notBefore) {
		return s.last, s.err
	}
	if ctx.Err() != nil { // of many that waited, whose replicas are all removed now
		return Listing{}, ctx.Err()
	}
	begun := time.Now()
	last, err := s.list(ctx)
	if err != nil && ctx.Err() != nil {
		return Listing{}, err // the caller's own end is nobody else's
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
	seen.clones, seen.Below = clonesAmong(list), naming.Children(seen.Datasets, s.root)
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

// clonesOf are the clones of one dataset's snapshots, by the name of the snapshot.
func (l Listing) clonesOf(dataset string) map[string][]string {
	mine := map[string][]string{}
	for snapshot, list := range l.clones {
		if name, ok := strings.CutPrefix(snapshot, dataset+"@"); ok {
			mine[name] = list
		}
	}
	return mine
}
