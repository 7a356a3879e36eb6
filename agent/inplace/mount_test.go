package inplace

import (
	"os"
	"path"
	"slices"
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

func TestMain(m *testing.M) { os.Exit(realzfs.Main(m)) }

// TestParentIsMountedAfterItsChildren starts from children that are mounted while their parent is not. A
// user can do that, and so does zfs-fuse when a tree is given back and the parent's remount fails.
func TestParentIsMountedAfterItsChildren(t *testing.T) {
	pool, ctx := realzfs.NewPool(t, 256), t.Context()
	e, err := zfs.New(zfs.Config{Pools: []string{pool.Name}})
	must(t, err)
	s, err := Open(Config{Dir: t.TempDir(), Engine: e, Bases: map[string]string{pool.Name + "/tarn": pool.Dir + "/tarn"}})
	must(t, err)
	root, members := pool.Name+"/web", []string{"", "/member", "/leaving", "/leaving/child"}
	for _, name := range members {
		must(t, e.Create(ctx, root+name, nil, false), e.Mount(ctx, root+name), os.WriteFile(pool.Dir+"/web"+name+"/file", nil, 0o600))
		must(t, s.Claim(ctx, Place{Replica: path.Base(root + name), Dataset: root + name, Path: pool.Dir + "/web" + name, Tree: "t", Nested: name != ""}))
	}
	for _, name := range slices.Backward(members) {
		must(t, e.Unmount(ctx, root+name, false))
	}
	automatic := map[string]string{zfs.PropCanMount: "on"}
	must(t, e.Set(ctx, root+"/leaving", automatic), e.Set(ctx, root+"/leaving/child", automatic))
	must(t, e.Mount(ctx, root+"/member"), e.Mount(ctx, root+"/leaving"))

	must(t, s.Do(ctx, Mount, Place{Replica: "web"}))
	if at := zfs.MountedAt(root + "/member"); len(at) > 0 {
		t.Errorf("only its own worker may mount a member, but it is at %v", at)
	}
	must(t, s.Do(ctx, Mount, Place{Replica: "member"}))
	allMounted := func() {
		t.Helper()
		for _, name := range members {
			_, err := os.Stat(pool.Dir + "/web" + name + "/file")
			must(t, err)
		}
	}
	allMounted()

	must(t, s.Release(ctx, "leaving"), s.Release(ctx, "child"))
	must(t, e.Unmount(ctx, root+"/leaving/child", false), e.Unmount(ctx, root+"/leaving", false), e.Mount(ctx, root+"/leaving/child"))
	must(t, s.Do(ctx, Mount, Place{Replica: "web"}))
	allMounted()

	// A former owner that returns after a crash mounts its datasets once, to have their intent logs read.
	for _, name := range slices.Backward(members) {
		must(t, e.Unmount(ctx, root+name, false))
	}
	must(t, e.Mount(ctx, root+"/leaving"))
	must(t, s.Do(ctx, Replay, Place{Replica: "web"}))
}
