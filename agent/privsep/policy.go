package privsep

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"tarn/agent/inplace"
	"tarn/zfs"
)

// ErrRefused means that the helper's policy does not allow a call.
var ErrRefused = errors.New("refused by the helper")

// Pool is a pool in which the helper may work.
type Pool struct {
	Name string
	// Mountpoint is the directory below which replicas are mounted; "" for /NAME/BASE.
	Mountpoint string
}

// Policy defines which calls the helper allows.
type Policy struct {
	Pools []Pool
	// Base is the dataset below each pool that holds the replicas, one component.
	Base string
	// KeyDir holds the keys of encrypted shares. If it is empty, no key may be loaded.
	KeyDir string
	// Adopt lets the agent adopt further datasets by a rename.
	Adopt bool
	// Places records the replicas in place, and the datasets that were adopted by a rename. It may be nil.
	Places *inplace.Store

	also  []string // additional assignments to allow, for tests
	trees bool     // allow datasets at any depth, for the engine's tests
}

// Check returns an error unless a zfs(8) or zpool(8) command has a known form and changes only
// datasets that the policy allows. changes is false for read-only commands.
func (p Policy) Check(tool string, args []string) (changes bool, err error) {
	if len(args) == 0 {
		return false, p.tool(tool) // the tool only prints its usage
	}
	table := zfsVerbs
	if tool == toolZpool {
		table = zpoolVerbs
	} else if err := p.tool(tool); err != nil {
		return false, err
	}
	v, known := table[args[0]]
	if !known {
		return true, fmt.Errorf("%w: %s %.40q", ErrRefused, tool, args[0])
	}
	if err := v.check(p, args[1:]); err != nil {
		return v.changes, fmt.Errorf("%w: %s %s: %w", ErrRefused, tool, args[0], err)
	}
	return v.changes, nil
}

const (
	toolZFS   = "zfs"
	toolZpool = "zpool"
)

func (p Policy) tool(name string) error {
	if name != toolZFS && name != toolZpool {
		return fmt.Errorf("%w: no tool %.40q", ErrRefused, name)
	}
	return nil
}

func (p Policy) pool(name string) (Pool, bool) {
	i := slices.IndexFunc(p.Pools, func(x Pool) bool { return x.Name == name })
	if i < 0 {
		return Pool{}, false
	}
	return p.Pools[i], true
}

// visible accepts any dataset, snapshot or bookmark in the configured pools. It is the check for
// read-only commands.
func (p Policy) visible(name string) error {
	dataset := name
	if i := strings.IndexAny(name, "@#"); i >= 0 {
		dataset = name[:i]
		if err := zfs.ValidateSnapshotName(name[i+1:]); err != nil {
			return err
		}
	}
	if err := zfs.ValidateDataset(dataset); err != nil {
		return err
	}
	pool, _, _ := strings.Cut(dataset, "/")
	if _, ok := p.pool(pool); !ok {
		return fmt.Errorf("pool %s is not configured", pool)
	}
	return nil
}

// Owned returns nil if the dataset is the base of a configured pool or lies below it, or is a
// replica in place, so that the agent may change it.
func (p Policy) Owned(dataset string) error {
	if err := zfs.ValidateDataset(dataset); err != nil {
		return err
	}
	pool, rest, _ := strings.Cut(dataset, "/")
	if _, ok := p.pool(pool); !ok {
		return fmt.Errorf("pool %s is not configured", pool)
	}
	if rest != p.Base && !strings.HasPrefix(rest, p.Base+"/") && !p.inPlace(dataset) {
		return fmt.Errorf("dataset %s is not below %s/%s", dataset, pool, p.Base)
	}
	return nil
}

// below is like Owned, but rejects the base itself.
func (p Policy) below(dataset string) error {
	if err := p.Owned(dataset); err != nil {
		return err
	}
	if strings.Count(dataset, "/") < 2 && !p.inPlace(dataset) {
		return fmt.Errorf("dataset %s is the base itself", dataset)
	}
	return nil
}

// snapshotted is like Owned, and also accepts the source of a backup. It is the check for snapshots, bookmarks and marks.
func (p Policy) snapshotted(dataset string) error {
	if p.Places.IsSource(dataset) {
		return nil
	}
	return p.Owned(dataset)
}

func (p Policy) snapshot(full string) error {
	dataset, _, err := zfs.ValidateSnapshot(full)
	if err != nil {
		return err
	}
	return p.snapshotted(dataset)
}

// ownSnapshot is the check for a snapshot that a command uses to change a dataset, or to show its files.
func (p Policy) ownSnapshot(full string) error {
	dataset, _, err := zfs.ValidateSnapshot(full)
	if err != nil {
		return err
	}
	return p.Owned(dataset)
}

func (p Policy) bookmark(full string) error {
	dataset, _, err := zfs.ValidateBookmark(full)
	if err != nil {
		return err
	}
	return p.snapshotted(dataset)
}

// mounts returns the directory below which a pool's replicas are mounted.
func (p Policy) mounts(pool Pool) string {
	if pool.Mountpoint != "" {
		return filepath.Clean(pool.Mountpoint)
	}
	return "/" + pool.Name + "/" + p.Base
}

// mountable accepts a pool's mount directory, paths below it, and the mountpoints of adopted datasets
// and of replicas in place.
func (p Policy) mountable(dir string) error {
	if !filepath.IsAbs(dir) || filepath.Clean(dir) != dir || strings.ContainsAny(dir, "\x00\n") {
		return fmt.Errorf("%.300q is not a clean absolute path", dir)
	}
	if p.ownPath(dir) {
		return nil
	}
	for _, pool := range p.Pools {
		if root := p.mounts(pool); dir == root || strings.HasPrefix(dir, root+"/") {
			return nil
		}
	}
	return fmt.Errorf("%s is not below a pool's mountpoint", dir)
}

// ownPath reports whether dir is the mountpoint of an adopted dataset or of a replica in place.
func (p Policy) ownPath(dir string) bool {
	return p.Places.WasMountedAt(dir) || slices.Contains(p.Places.Paths(), dir)
}

// exportable accepts only the mountpoint of a single replica. Exporting the parent directory would
// export all replicas. A path inside a replica could be a symbolic link made by a client, which the
// NFS server would follow.
func (p Policy) exportable(dir string) error {
	if err := p.mountable(dir); err != nil || p.ownPath(dir) {
		return err
	}
	for _, pool := range p.Pools {
		name, below := strings.CutPrefix(dir, p.mounts(pool)+"/")
		if below && !strings.HasPrefix(name, ".") && zfs.ValidateComponent(name) == nil {
			return nil
		}
	}
	return fmt.Errorf("%s is not where a replica is mounted", dir)
}
