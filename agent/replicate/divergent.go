package replicate

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// CopyOf describes a dataset that is a finished divergent copy, and returns nil for any other dataset.
// It uses only locally set marks.
func CopyOf(d zfs.Dataset) *tarnv1.DivergentCopy {
	m := marksOf(d)
	if m.role != roleDivergent || m.replica == "" || isPlaceholder(d) || path.Base(path.Dir(d.Name)) != divergentDir {
		return nil
	}
	c := &tarnv1.DivergentCopy{
		Dataset: d.Name, Epoch: m.epoch, UsedBytes: d.Used, Guid: uint64(d.GUID), ShareId: m.share, ReplicaId: m.replica, GroupId: TreeOf(d),
		FormerDataset: strings.ToValidUTF8(d.Local(naming.MarkFormer), ""),
		Reason:        tarnv1.DivergentReason(tarnv1.DivergentReason_value["DIVERGENT_REASON_"+strings.ToUpper(d.Local(naming.MarkReason))]),
	}
	if n, err := strconv.ParseUint(d.Local(naming.MarkBase), 10, 64); err == nil {
		c.BaseGuid = n
	}
	if at, err := time.Parse(time.RFC3339, d.Local(naming.MarkSince)); err == nil {
		c.CreatedAt = timestamppb.New(at)
	}
	return c
}

// UnknownOf describes, from its marks, the dataset of a replica that is not assigned to this host.
func UnknownOf(d zfs.Dataset) *tarnv1.UnknownReplica {
	m := marksOf(d)
	pool, _, _ := strings.Cut(d.Name, "/")
	return &tarnv1.UnknownReplica{
		ReplicaId: m.replica, ShareId: m.share, Pool: pool, Dataset: d.Name, Epoch: m.epoch, Primary: m.role == rolePrimary, UsedBytes: d.Used,
	}
}

// Errors of showing or purging a divergent copy.
var (
	errNoCopy   = errors.New("no divergent copy of this GUID is on this host")
	errNotACopy = errors.New("the dataset of this GUID is not a divergent copy, or of another replica: tarn does not touch it")
	errRootGone = errors.New("the dataset above all replicas is missing: is the pool imported?")
)

// maxCopySnapshots limits the snapshots that Detail lists.
const maxCopySnapshots = 2048

// Copies inspects and purges the divergent copies of one pool, including those whose replica is gone.
// It is safe for concurrent use, also while the replicas' workers run.
type Copies struct {
	engine Engine
	root   string // dataset above all replicas
}

// NewCopies returns the Copies for the datasets below root, which has the form pool/base.
func NewCopies(engine Engine, root string) Copies { return Copies{engine: engine, root: root} }

// find returns the dataset with the given GUID, or nil, and all datasets of the pool.
func (c Copies) find(ctx context.Context, guid zfs.GUID) (found *zfs.Dataset, all []zfs.Dataset, err error) {
	all, err = c.engine.Datasets(ctx, path.Dir(c.root)) // a replica in place may be a clone, too
	if errors.Is(err, zfs.ErrNotExist) || err == nil && !slices.ContainsFunc(all, func(d zfs.Dataset) bool { return d.Name == c.root }) {
		return nil, nil, fmt.Errorf("%s: %w", c.root, errRootGone)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("list datasets: %w", err)
	}
	for i := range all {
		if all[i].GUID == guid && strings.HasPrefix(all[i].Name+"/", c.root+"/") {
			found = &all[i]
		}
	}
	return found, all, nil
}

// Detail returns a divergent copy with its snapshots, their holds and their clones. The error is
// zfs.ErrNotExist if no dataset has the GUID.
func (c Copies) Detail(ctx context.Context, guid zfs.GUID) (*tarnv1.DivergentDetail, error) {
	d, all, err := c.find(ctx, guid)
	if err != nil {
		return nil, err
	}
	if d == nil {
		return nil, fmt.Errorf("%w: %w", errNoCopy, zfs.ErrNotExist)
	}
	out := &tarnv1.DivergentDetail{Copy: CopyOf(*d), Origin: d.Origin}
	if out.Copy == nil {
		return nil, errNotACopy
	}
	versions, err := c.engine.Versions(ctx, d.Name)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	for _, v := range versions {
		if v.Kind != zfs.KindSnapshot {
			continue
		}
		s, err := c.snapshot(ctx, v, all)
		if err != nil {
			return nil, err
		}
		out.Snapshots = append(out.Snapshots, s)
	}
	out.Total = int32(len(out.Snapshots))
	out.Snapshots = out.Snapshots[max(0, len(out.Snapshots)-maxCopySnapshots):]
	return out, nil
}

func (c Copies) snapshot(ctx context.Context, v zfs.Version, all []zfs.Dataset) (*tarnv1.DivergentSnapshot, error) {
	s := &tarnv1.DivergentSnapshot{Name: v.Name, Guid: uint64(v.GUID)}
	if !v.Creation.IsZero() {
		s.CreatedAt = timestamppb.New(v.Creation)
	}
	for _, d := range all {
		if d.Origin == v.FullName() {
			s.Clones = append(s.Clones, d.Name)
		}
	}
	holds, err := retention.HoldsOn(ctx, c.engine, v)
	if err != nil {
		return nil, err
	}
	for _, h := range holds {
		s.Holds = append(s.Holds, h.Tag)
	}
	return s, nil
}

// Purge destroys the divergent copy that the order names, and nothing else. It returns nil when the
// copy no longer exists, including when it never did. An interrupted purge is continued by the next
// call.
func (c Copies) Purge(ctx context.Context, o *tarnv1.PurgeOrder) error {
	for {
		d, all, err := c.find(ctx, zfs.GUID(o.GetGuid()))
		if err != nil || d == nil {
			return err
		}
		found := CopyOf(*d)
		if found == nil || found.GetShareId() != o.GetShareId() || found.GetReplicaId() != o.GetReplicaId() {
			return fmt.Errorf("%s: %w", d.Name, errNotACopy)
		}
		yielded, err := c.yield(ctx, *d, all)
		if err != nil {
			return err
		}
		if !yielded {
			return c.destroy(ctx, *d)
		}
		// A clone was promoted and has taken snapshots with it, so list the datasets again.
	}
}

// yield promotes one clone of d that is a replica or another divergent copy, and reports whether it
// did. A clone that is not tarn's is an error, because it blocks the purge.
func (c Copies) yield(ctx context.Context, d zfs.Dataset, all []zfs.Dataset) (bool, error) {
	for _, clone := range all {
		if !strings.HasPrefix(clone.Origin, d.Name+"@") {
			continue
		}
		if clone.Local(naming.MarkReplica) == "" {
			return false, &zfs.Error{Op: "destroy", Object: d.Name, Class: zfs.ErrHasClones, Text: clone.Name + " is a clone of it: destroy or promote that first"}
		}
		return true, c.yieldTo(ctx, clone, d.Name)
	}
	return false, nil
}

// yieldTo promotes a clone, which moves its origin snapshot to it. Unless the clone is a divergent
// copy, an origin with the name of a user's snapshot is renamed first, because it is not a user's
// snapshot of the clone's share.
func (c Copies) yieldTo(ctx context.Context, clone zfs.Dataset, dataset string) error {
	name := clone.Origin[strings.LastIndexByte(clone.Origin, '@')+1:]
	if id, users := strings.CutPrefix(name, naming.UserPrefix); users && marksOf(clone).role != roleDivergent {
		if err := c.engine.RenameSnapshot(ctx, dataset, name, naming.RetiredPrefix+id); err != nil {
			return fmt.Errorf("rename origin of %s: %w", clone.Name, err)
		}
	}
	if err := c.engine.Promote(ctx, clone.Name); err != nil {
		return fmt.Errorf("hand shared snapshots to %s: %w", clone.Name, err)
	}
	return nil
}

func (c Copies) destroy(ctx context.Context, d zfs.Dataset) error {
	if d.Mounted {
		if err := c.engine.Unmount(ctx, d.Name, false); err != nil {
			return fmt.Errorf("unmount divergent copy: %w", err)
		}
	}
	if d.ResumeToken != "" {
		if err := ignore(c.engine.AbortReceive(ctx, d.Name), zfs.ErrNotResumable); err != nil {
			return fmt.Errorf("abort half a receive: %w", err)
		}
	}
	// List the snapshots now, so that the ones destroyed by name are the ones whose holds were
	// checked.
	versions, err := c.engine.Versions(ctx, d.Name)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	if err := c.unpin(ctx, d, versions); err != nil {
		return err
	}
	for _, v := range versions {
		if v.Kind != zfs.KindSnapshot {
			continue
		}
		if err := ignore(c.engine.DestroySnapshots(ctx, d.Name, v.Name), zfs.ErrNotExist); err != nil {
			return err
		}
	}
	return ignore(c.engine.Destroy(ctx, d.Name), zfs.ErrNotExist)
}

// unpin releases tarn's holds on the copy's snapshots and on its origin, which retention may remove
// once the copy is gone. If a snapshot has a foreign hold, unpin fails before it releases anything.
func (c Copies) unpin(ctx context.Context, d zfs.Dataset, versions []zfs.Version) error {
	tags := map[string][]string{}
	for _, v := range versions {
		list, err := c.tagsOf(ctx, d, v)
		if err != nil {
			return err
		}
		tags[v.FullName()] = list
	}
	if d.Origin != "" {
		tags[d.Origin] = []string{naming.HoldDivergent}
	}
	for snapshot, list := range tags {
		for _, tag := range list {
			if err := ignore(c.engine.Release(ctx, tag, snapshot), zfs.ErrNotExist); err != nil {
				return fmt.Errorf("release hold: %w", err)
			}
		}
	}
	return nil
}

// tagsOf returns the tags of tarn's holds on a snapshot, or an error if it has a foreign hold. If the
// engine cannot list holds, it returns every tag that tarn may have used.
func (c Copies) tagsOf(ctx context.Context, d zfs.Dataset, v zfs.Version) (tags []string, err error) {
	if v.UserRefs == 0 {
		return nil, nil
	}
	holds, err := c.engine.Holds(ctx, v.FullName())
	switch {
	case errors.Is(err, zfs.ErrUnsupported):
		tags = []string{naming.HoldDivergent, naming.HoldLast + marksOf(d).replica}
		for _, id := range notedPeers(d) {
			tags = append(tags, naming.HoldStep+id, naming.HoldLast+id)
		}
	case err != nil:
		return nil, fmt.Errorf("list holds: %w", err)
	}
	for _, h := range holds {
		if naming.HoldOwner(h.Tag) == "" && h.Tag != naming.HoldDivergent {
			return nil, &zfs.Error{Op: "destroy", Object: v.FullName(), Class: zfs.ErrHeld, Text: "by " + h.Tag + ", which is not tarn's: release it first"}
		}
		tags = append(tags, h.Tag)
	}
	return tags, nil
}
