package past

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/naming"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/internal/mounts"
	"tarn/zfs"
)

// replicas are the datasets of one share on this machine, such as the active one and a local copy, the mounted ones
// first. A dataset that is no share, or is a divergent copy, stands alone.
type replicas []zfs.Dataset

func isShare(d zfs.Dataset) bool     { return d.Local(naming.MarkShare) != "" }
func isDivergent(d zfs.Dataset) bool { return d.Local(naming.MarkSince) != "" }
func isBackup(d zfs.Dataset) bool    { return d.Local(naming.MarkSource)+d.Local(naming.MarkInert) != "" }

// dirOf returns the directory at which a dataset is mounted, or would be.
func dirOf(d zfs.Dataset) string {
	if (isDivergent(d) || isBackup(d)) && !d.Mounted { // its mountpoint may be that of another, such as /
		return "/" + d.Name
	}
	if d.Mountpoint == "" && d.Mounted {
		return cmp.Or(append(zfs.MountedAt(d.Name), "/"+d.Name)...)
	}
	return cmp.Or(d.Mountpoint, "/"+d.Name)
}

// fromDatasets takes the states from the datasets of all imported pools. It finds none on a machine without ZFS. It
// returns the paths of all shares.
func (t *Tree) fromDatasets(ctx context.Context, mount mounts.Mount, copyPaths map[string]string) (shares []string, err error) {
	host, all, err := listDatasets(ctx)
	byDir := placeDatasets(slices.DeleteFunc(slices.Clone(all), func(d zfs.Dataset) bool { return d.Volume }), copyPaths)
	for _, dir := range slices.Sorted(maps.Keys(byDir)) {
		if isShare(byDir[dir][0]) && !isDivergent(byDir[dir][0]) {
			shares = append(shares, dir)
		}
	}
	own := ownDir(byDir, t.Path, mount)
	t.journal = t.journalOf(all, byDir)
	sets := t.chooseDatasets(all, byDir, own)
	if err != nil || len(sets) == 0 {
		return shares, err
	}
	t.own = cmp.Or(t.own, &fileSystem{dir: t.Path})
	t.divergent = divergentDirs(all, t.own.id)
	if err := t.readDatasets(ctx, host, sets); err != nil {
		return nil, err
	}
	switch members := t.fileSystems(); {
	case t.own.hasStates():
	case slices.ContainsFunc(members, (*fileSystem).hasStates): // a container
		t.own.live = slices.ContainsFunc(members, func(f *fileSystem) bool { return f.live && f.hasStates() })
	case own != "" && isShare(byDir[own][0]):
		t.own.unreadable = noSnapshots(own)
	default:
		return nil, noStates(t.Path, mounts.Mount{}, shares)
	}
	return shares, nil
}

func listDatasets(ctx context.Context) (host *zfs.Host, all []zfs.Dataset, err error) {
	pools, denied := install.ImportedPools(ctx)
	pools = slices.DeleteFunc(pools, func(name string) bool { return denied != nil || zfs.ValidateComponent(name) != nil })
	if len(pools) == 0 { // without the tools or the right to run them, .zfs/snapshot is left
		return nil, nil, nil
	}
	if host, err = zfs.New(zfs.Config{Pools: pools, UserProperties: []string{naming.MarkShare, naming.MarkSince, naming.MarkSource, naming.MarkInert, naming.MarkFormer, naming.MarkReason,
		naming.MarkStays, naming.MarkRole, naming.Exclude, zfs.PropRecorded}}); err != nil {
		return nil, nil, err
	}
	for _, pool := range pools {
		list, _ := host.Datasets(ctx, pool) // a broken pool must not hide the copy on another
		all = append(all, list...)
	}
	removeLeftClones(ctx, host, all)
	return host, all, ctx.Err()
}

// placeDatasets returns the shares and the other mounted datasets by each of their paths. An off-site host also has the
// copies of former members, so a path goes to the member that has got its name last.
func placeDatasets(all []zfs.Dataset, copyPaths map[string]string) map[string]replicas {
	rank := func(d zfs.Dataset) []int64 {
		flag := map[bool]int64{true: -1}
		return []int64{flag[isShare(d)], flag[d.Mounted], flag[!d.ReadOnly], -lastStay(d).From.Unix(), -int64(d.CreateTXG)}
	}
	slices.SortStableFunc(all, func(a, b zfs.Dataset) int { return slices.Compare(rank(a), rank(b)) })
	key := func(d zfs.Dataset) string {
		if isDivergent(d) {
			return d.Name
		}
		return cmp.Or(d.Local(naming.MarkShare), d.Name)
	}
	byKey, byDir := map[string]replicas{}, map[string]replicas{}
	for _, d := range all {
		byKey[key(d)] = append(byKey[key(d)], d)
	}
	for _, d := range all {
		for _, dir := range []string{copyPaths[d.Name], dirOf(d)} {
			if filepath.IsAbs(dir) && byDir[filepath.Clean(dir)] == nil && (isShare(d) || d.Mounted) {
				byDir[filepath.Clean(dir)] = byKey[key(d)]
			}
		}
	}
	return byDir
}

// ownDir returns the deepest directory of byDir that has path, or "" if another file system is mounted between them.
func ownDir(byDir map[string]replicas, path string, mount mounts.Mount) string {
	for _, dir := range ancestors(path) {
		if set := byDir[dir]; set != nil && (within(mount.Dir, dir) || !set[0].Mounted) {
			return dir
		}
	}
	return ""
}

// atOnce is how many datasets or states are read at the same time.
const atOnce = 8

func (t *Tree) readDatasets(ctx context.Context, host *zfs.Host, sets map[*fileSystem]replicas) error {
	var g errgroup.Group
	g.SetLimit(8 * atOnce) // the host joins these listings into few commands
	for f, set := range sets {
		g.Go(func() error { return t.readStates(ctx, host, f, set) })
	}
	return g.Wait()
}

// readStates gives f the snapshots of those datasets that the caller can read.
func (t *Tree) readStates(ctx context.Context, host *zfs.Host, f *fileSystem, set replicas) error {
	seen, newest := map[zfs.GUID]bool{}, time.Time{}
	for _, d := range set {
		snapshots, err := statesAmong(ctx, host.Versions, set, d)
		if err == nil && len(snapshots) > 0 {
			err = obstacle(d)
		}
		if err != nil {
			f.unreadable = cmp.Or(f.unreadable, err)
			continue
		}
		var aside time.Time
		if d.Name != set[0].Name && leftAt(d).IsZero() {
			aside, _ = time.Parse(time.RFC3339, d.Local(naming.MarkSince)) // zero unless it is divergent
		}
		for _, v := range snapshots {
			if aside.IsZero() && v.Creation.After(newest) {
				newest = v.Creation
			}
			if !seen[v.GUID] && (aside.IsZero() || v.Creation.Before(newest)) { // an undone state must not pass for the newest
				f.states = append(f.states, &State{Name: v.Name, Time: v.Creation, Aside: aside, exact: true,
					mount: func(ctx context.Context) (*os.File, error) { return t.mountSnapshot(ctx, host, d, v) }})
			}
			seen[v.GUID] = true
		}
	}
	if slices.SortStableFunc(f.states, func(a, b *State) int { return a.Time.Compare(b.Time) }); len(f.states) > 0 {
		f.unreadable = nil
	}
	return ctx.Err()
}

// obstacle says why the caller cannot read the snapshots of a dataset, or is nil.
func obstacle(d zfs.Dataset) error {
	switch {
	case d.Encrypted && !d.KeyLoaded:
		return command.Fail(command.ExitRefused, "the dataset %s is encrypted, and its key is not loaded", d.Name).Next("%s", command.LoadKey(d.EncryptionRoot, d.KeyFormat))
	case os.Geteuid() == 0:
		return nil
	case !d.Mounted:
		return needsRoot(fmt.Sprintf("the dataset %s is not mounted", d.Name))
	}
	if !hasControlDir(d) {
		return needsRoot(fmt.Sprintf("you can reach no .zfs/snapshot of the dataset %s", d.Name))
	}
	return nil
}
