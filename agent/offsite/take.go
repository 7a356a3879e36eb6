package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"tarn/agent/adoption"
	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// Taking is a dataset that root is about to offer; see adoption.Offer.
type Taking struct {
	zfs.Dataset
	// To is its name as an offer.
	To        string
	Snapshots zfs.History
}

// PlanTake returns the datasets of another tool's copy, children first. base is the base dataset of its pool. A parent
// without snapshots stays, unless it lies below a dataset that moves.
func (l Local) PlanTake(ctx context.Context, top, base string, recursive bool) (plan []Taking, err error) {
	list, err := l.Engine.Datasets(ctx, top)
	versions, unlisted := l.Engine.VersionsBelow(ctx, top)
	if err = cmp.Or(err, unlisted); err != nil {
		return nil, err
	}
	if len(list) > 1 && !recursive {
		return nil, adoption.Obstaclef("dataset %s has others below it, such as %s: add -r", top, list[1].Name)
	}
	moves := map[string]bool{}
	for _, d := range list {
		t := Taking{d, path.Join(base, inventory.OfferedDir, d.GUID.String()), zfs.History(versions[d.Name]).Snapshots()}
		isTarns := strings.HasPrefix(d.Name+"/", base+"/")
		if moves[d.Name] = !isTarns && strings.Contains(d.Name, "/") && (len(t.Snapshots) > 0 || moves[path.Dir(d.Name)]); !moves[d.Name] {
			continue
		}
		if err := t.check(); err != nil {
			return nil, err
		}
		plan = append(plan, t)
	}
	slices.Reverse(plan)
	return plan, nil
}

// IsUnfit reports whether an error of PlanTake is about a dataset that cannot be offered.
func IsUnfit(err error) bool {
	_, unfit := errors.AsType[adoption.Obstacle](err)
	return unfit
}

func (t Taking) check() error {
	switch {
	case t.Local(naming.MarkReplica) != "":
		return adoption.Obstaclef("dataset %s is a replica of tarn: `tarn setup --pool POOL` takes up the local copies of a disk", t.Name)
	case t.Encrypted && t.EncryptionRoot != t.Name && !t.InheritsPoolKey():
		return adoption.Obstaclef("dataset %s inherits the key of %s, and cannot be moved away from that. If it was received raw, give it a key of "+
			"its own with `zfs change-key -o keyformat=passphrase`; otherwise leave it, and tarn sends all data again", t.Name, t.EncryptionRoot)
	}
	return nil
}

// Take moves a dataset to the offers. It can be repeated after an interruption.
func (l Local) Take(ctx context.Context, t Taking) error {
	if err := datasethome.CreateParent(ctx, l.Engine, path.Dir(t.To)); err != nil {
		return err
	}
	if err := l.recordOriginal(ctx, t.Dataset); err != nil {
		return err
	}
	if t.ResumeToken != "" {
		if err := zfs.Ignore(l.Engine.AbortReceive(ctx, t.Name), zfs.ErrNotResumable); err != nil {
			return fmt.Errorf("abort half a receive: %w", err)
		}
	}
	if t.Mounted {
		if err := l.Engine.Unmount(ctx, t.Name, false); err != nil {
			return err
		}
	}
	if err := l.markAsTaken(ctx, t); err != nil {
		return err
	}
	return l.Engine.Rename(ctx, t.Name, t.To)
}

func (l Local) markAsTaken(ctx context.Context, t Taking) error {
	versions, err := l.Engine.Versions(ctx, t.Name) // the other tool may have received since the plan
	if err != nil {
		return err
	}
	props := datasethome.Fit(map[string]string{
		naming.MarkOffered: t.Name, naming.MarkTaken: inventory.Boundaries{Versions: versions}.Name(zfs.History(versions).Newest().CreateTXG),
		zfs.PropReadOnly: "on", zfs.PropCanMount: "noauto",
	}, t.Dataset)
	if err := l.Engine.Set(ctx, t.Name, props); err != nil || t.Volume {
		return err
	}
	for _, name := range []string{zfs.PropShareNFS, zfs.PropShareSMB, zfs.PropMountpoint} {
		if err := zfs.Ignore(l.Engine.Inherit(ctx, t.Name, name), zfs.ErrUnsupported); err != nil {
			return fmt.Errorf("remove property: %w", err)
		}
	}
	return nil
}

// Offered returns the offers that no replica has taken, on the pools that are imported.
func (l Local) Offered(ctx context.Context) (all []zfs.Dataset, err error) {
	for _, root := range l.Roots {
		list, err := adoption.ListOffers(ctx, l.Engine, root)
		if err = zfs.Ignore(err, zfs.ErrPoolUnavailable); err != nil {
			return nil, err
		}
		all = append(all, list...)
	}
	return all, nil
}

// HasTaken reports whether a copy has snapshots that tarn may not destroy, since they are from before it was offered.
func (c Copy) HasTaken() bool { return inventory.CheckNotTaken(c.Dataset, c.States) != nil }
