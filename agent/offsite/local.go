package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"tarn/agent/replicate"
	"tarn/zfs"
)

// Local is root's access to the copies on an off-site host. It needs neither the agent nor the cluster.
type Local struct {
	*Ledger
	Dir    string
	Engine replicate.Engine
	// Roots are the base datasets of the host's pools.
	Roots []string
}

// Copy is a dataset with states of a share.
type Copy struct {
	zfs.Dataset
	ShareID, ShareName string
	// Divergent means that it has states from before a revert or a failover, which the share has left behind.
	Divergent bool
	// Backup is the file of the newest backup that knows the replica, or "".
	Backup string
	// States are the snapshots, oldest first.
	States zfs.History
}

// Copies returns the copies on all pools by their shares' names, and the base datasets of the pools that are away.
func (l Local) Copies(ctx context.Context) (all []Copy, away []string, err error) {
	for _, root := range l.Roots {
		list, err := l.Engine.Datasets(ctx, root)
		if errors.Is(err, zfs.ErrNotExist) || errors.Is(err, zfs.ErrPoolUnavailable) {
			away = append(away, root)
			continue
		}
		versions, unlisted := l.Engine.VersionsBelow(ctx, root)
		if err = cmp.Or(err, unlisted); err != nil {
			return nil, nil, err
		}
		for _, d := range list {
			share, replica := replicate.Owner(d)
			e, states := cmp.Or(l.Replicas[replica], &Entry{}), zfs.History(versions[d.Name]).Snapshots()
			if share == "" || len(states) == 0 {
				continue
			}
			c := Copy{Dataset: d, ShareID: share, ShareName: cmp.Or(e.ShareName, share), Divergent: replicate.CopyOf(d) != nil, States: states}
			if e.Backup != "" {
				c.Backup = BackupPath(l.Dir, e.Backup)
			}
			all = append(all, c)
		}
	}
	slices.SortStableFunc(all, func(a, b Copy) int { return cmp.Compare(a.ShareName, b.ShareName) })
	return all, away, nil
}

// viewInfix follows the base dataset's name in the name of a mounted state, which the agent does not see.
const viewInfix = "-view-"

// Mount mounts a read-only clone of a state at dir.
func (l Local) Mount(ctx context.Context, state zfs.Version, dir string) error {
	i := slices.IndexFunc(l.Roots, func(root string) bool { return strings.HasPrefix(state.Dataset, root+"/") })
	name := l.Roots[i] + viewInfix + state.GUID.String()
	props := map[string]string{zfs.PropMountpoint: dir, zfs.PropReadOnly: "on", zfs.PropSetuid: "off", zfs.PropDevices: "off", zfs.PropCanMount: "noauto", "sharenfs": "off"}
	err := l.Engine.Clone(ctx, state.FullName(), name, props)
	if errors.Is(err, zfs.ErrExists) { // as after a boot
		err = l.Engine.Set(ctx, name, map[string]string{zfs.PropMountpoint: dir})
	}
	if err != nil {
		return err
	}
	return l.Engine.Mount(ctx, name)
}

// Unmount removes the clone that Mount has made for dir. The error is zfs.ErrNotExist if there is none.
func (l Local) Unmount(ctx context.Context, dir string) error {
	for _, root := range l.Roots {
		pool, _, _ := strings.Cut(root, "/")
		list, _ := l.Engine.Datasets(ctx, pool) // the pool may be away
		for _, d := range list {
			if strings.HasPrefix(d.Name, root+viewInfix) && d.Mountpoint == dir {
				return cmp.Or(l.Engine.Unmount(ctx, d.Name, false), l.Engine.Destroy(ctx, d.Name))
			}
		}
	}
	return fmt.Errorf("no state is mounted at %s: %w", dir, zfs.ErrNotExist)
}

// Release lets the agent carry out waiting orders at its next contact with the cluster.
func (l Local) Release(orders []*Order) error {
	var text string
	for _, o := range l.Orders {
		if o.Due || slices.Contains(orders, o) {
			text += o.receipt() + "\n"
		}
	}
	return l.write(releasedFile, text)
}

// SetReceiver stores the URL to which the host sends its own notifications.
func (l Local) SetReceiver(url string) error { return l.write(notifyFile, url+"\n") }

// write writes a file for the agent. It follows no link out of the agent's directory.
func (l Local) write(name, text string) error {
	root, err := os.OpenRoot(l.Dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // WriteFile reports its own errors
	info, err := root.Stat(".")
	if err != nil {
		return err
	}
	owner, _ := info.Sys().(*syscall.Stat_t)
	return cmp.Or(root.WriteFile(name, []byte(text), 0o600), root.Lchown(name, int(owner.Uid), int(owner.Gid)))
}
