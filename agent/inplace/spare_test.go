package inplace

import (
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

func TestExcludedDatasetKeepsItsPropertiesUnlessItIsInTheTree(t *testing.T) {
	pool, ctx := realzfs.NewPool(t, 256), t.Context()
	e, err := zfs.New(zfs.Config{Pools: []string{pool.Name}})
	must(t, err)
	s, err := Open(Config{Dir: t.TempDir(), Engine: e, Bases: map[string]string{pool.Name + "/tarn": pool.Dir + "/tarn"}})
	root, stranger := pool.Name+"/srv", pool.Name+"/db"
	must(t, err, e.Create(ctx, stranger, nil, false), e.Create(ctx, root, nil, false), e.Create(ctx, root+"/inside", nil, false),
		e.Create(ctx, root+"/outside", map[string]string{zfs.PropMountpoint: pool.Dir + "/cache"}, false),
		s.Claim(ctx, Place{Replica: "r", Dataset: root, Path: pool.Dir + "/srv", Tree: "t"}))
	for name, want := range map[string]bool{root + "/inside": false, root + "/outside": true, stranger: false} {
		must(t, s.Do(ctx, Spare, Place{Dataset: name, Tree: "t"}))
		got, err := e.Get(ctx, name, zfs.PropReadOnly)
		if err != nil || s.isSpared(ctx, name) != want || isOwn(got[zfs.PropReadOnly]) != want || got[zfs.PropReadOnly].Value != "off" {
			t.Errorf("%s has %v: %v", name, got, err)
		}
	}

	must(t, e.Mount(ctx, root), e.Mount(ctx, root+"/inside"), e.Mount(ctx, root+"/outside"))
	must(t, s.Do(ctx, Clear, Place{Replica: "r"}), e.Unmount(ctx, root, false), s.Do(ctx, Replay, Place{Replica: "r"}))
	if len(zfs.MountedAt(root+"/outside")) != 1 || len(zfs.MountedAt(root+"/inside"))+len(zfs.MountedAt(root)) > 0 {
		t.Errorf("mounted are %v", zfs.Mounts())
	}

	must(t, s.Release(ctx, "r"))
	if got, err := e.Get(ctx, root+"/outside", zfs.PropReadOnly, zfs.PropSpared); err != nil || isOwn(got[zfs.PropReadOnly]) || isOwn(got[zfs.PropSpared]) {
		t.Errorf("after leaving it has %v: %v", got, err)
	}
}
