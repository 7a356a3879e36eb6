package treediff

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Lister reads the datasets of a tree from its pool.
type Lister struct {
	Pool *inventory.Pool
	// MaxAge allows a listing that other readers share. With 0 the tree is listed anew.
	MaxAge time.Duration
	// Listed, if it has the root, takes the place of the first listing.
	Listed *inventory.View
	// Others returns Input.Others, after the listing. Only a backup needs it.
	Others func(Input) map[string]string
}

// Survey lists a tree, and compares it with its members. It needs the whole pool only if a member is missing, and the
// properties only if a dataset is new.
func (l Lister) Survey(ctx context.Context, in Input) (survey *tarnv1.TreeSurvey, unseen []string, err error) {
	seen, err := l.list(ctx, in.Root)
	if err != nil {
		return nil, nil, err
	}
	if seen.Named(in.Root) == nil {
		return nil, nil, fmt.Errorf("%s: %w", in.Root, zfs.ErrNotExist)
	}
	in.Datasets = seen.Tree(in.Root)
	if in.Backup && l.Others != nil {
		in.Others = l.Others(in)
	}
	if survey, unseen = Survey(in); len(unseen) > 0 {
		if seen, err = l.Pool.Whole(ctx); err != nil {
			return nil, nil, err
		}
		in.Datasets = seen.All
		survey, unseen = Survey(in)
	}
	if len(survey.GetFound()) > 0 && !in.Backup {
		in.Properties, err = l.Pool.Exports(ctx, in.Root)
		survey, unseen = Survey(in)
	}
	return survey, unseen, err
}

// Candidates are the datasets of a tree that is no group yet.
type Candidates struct {
	Datasets   []zfs.Dataset
	Properties map[string]zfs.Properties
	// Members are those that would join. Waiting would do so without their sharenfs and sharesmb.
	Members, Waiting []string
}

// Candidates lists a tree, and finds its future members.
func (l Lister) Candidates(ctx context.Context, in Input) (c Candidates, err error) {
	seen, err := l.list(ctx, in.Root)
	if err != nil {
		return c, err
	}
	if c.Properties, err = l.Pool.Exports(ctx, in.Root); err != nil {
		return c, err
	}
	if c.Datasets = seen.Tree(in.Root); !in.Tree.GetContainer() {
		c.Members = []string{in.Root}
	}
	joins := map[string]bool{}
	in.Datasets, in.Properties = c.Datasets, c.Properties
	in.Joins = func(d zfs.Dataset) { joins[d.Name], c.Members = true, append(c.Members, d.Name) }
	Survey(in)
	in.Properties, in.Joins = nil, func(d zfs.Dataset) {
		if !joins[d.Name] {
			c.Waiting = append(c.Waiting, d.Name)
		}
	}
	Survey(in)
	return c, nil
}

func (l Lister) list(ctx context.Context, root string) (*inventory.View, error) {
	if l.Listed.Named(root) != nil {
		return l.Listed, nil
	}
	if l.MaxAge > 0 {
		return l.Pool.Datasets(ctx, l.MaxAge, root)
	}
	return l.Pool.Only(ctx, root)
}

// CreationTimes remembers when datasets were created, in seconds since 1970.
type CreationTimes map[zfs.GUID]int64

// PropertyReader reads the properties of a dataset.
type PropertyReader interface {
	Get(ctx context.Context, dataset string, names ...string) (map[string]zfs.Property, error)
}

// Before returns Input.Predates for a time in seconds since 1970.
func (c CreationTimes) Before(ctx context.Context, storage PropertyReader, since int64) func(zfs.Dataset) bool {
	return func(d zfs.Dataset) bool {
		if c[d.GUID] == 0 {
			got, _ := storage.Get(ctx, d.Name, "creation") // a dataset without a time counts as old
			c[d.GUID], _ = strconv.ParseInt(got["creation"].Value, 10, 64)
		}
		return c[d.GUID] < since
	}
}

// Arrival returns the entry of the lineage since which a replica has been the owner.
func Arrival(as *tarnv1.Assignment) (since *tarnv1.LineageEntry) {
	for _, entry := range slices.Backward(as.GetLineage()) {
		if entry.GetOwnerReplicaId() == as.GetReplicaId() {
			since = entry
		} else if since != nil {
			break
		}
	}
	return since
}
