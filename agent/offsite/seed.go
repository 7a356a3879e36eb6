package offsite

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// A disk with local copies can be carried to an off-site host. Root moves those copies below the base dataset, where
// they are orphans. A new replica of the same share on that pool then goes on from its orphan.

// Seeds returns the copies that a pool has brought from another host, children first. root is the pool's base dataset.
func (l Local) Seeds(ctx context.Context, pool, root string) ([]zfs.Dataset, error) {
	list, err := l.Engine.Datasets(ctx, pool)
	list = slices.DeleteFunc(list, func(d zfs.Dataset) bool {
		share, replica := inventory.Owner(d)
		return share == "" || !inventory.IsSecondary(d) || d.Local(naming.MarkPlace) == "" && l.Replicas[replica] != nil || d.Local(naming.MarkFormer) != "" ||
			d.Name == root+"/"+seedID(d)
	})
	slices.Reverse(list)
	return list, err
}

// seedID returns the id of the replica that a seed becomes. The local copy may still be in the cluster under its own.
func seedID(d zfs.Dataset) string {
	return uuid.NewSHA1(uuid.NameSpaceOID, []byte(d.GUID.String())).String()
}

// TakeSeed makes a seed an orphan below root. It can be repeated after an interruption.
func (l Local) TakeSeed(ctx context.Context, d zfs.Dataset, root string) error {
	if err := datasethome.CreateParent(ctx, l.Engine, root); err != nil {
		return err
	}
	if d.Mounted {
		if err := l.Engine.Unmount(ctx, d.Name, false); err != nil {
			return err
		}
	}
	for _, name := range []string{zfs.PropMountpoint, naming.MarkTree, naming.MarkPlace, naming.MarkFrom, naming.MarkWas, naming.MarkMoment} {
		if err := l.Engine.Inherit(ctx, d.Name, name); err != nil && name != zfs.PropMountpoint { // the storage dir has no mountpoints
			return fmt.Errorf("remove property: %w", err)
		}
	}
	if err := l.Engine.Set(ctx, d.Name, map[string]string{naming.MarkReplica: seedID(d)}); err != nil {
		return err
	}
	return l.Engine.Rename(ctx, d.Name, root+"/"+seedID(d))
}
