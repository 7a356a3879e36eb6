package zfs_test

import (
	"errors"
	"fmt"
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// TestSeveralRootsAreListed asks a real ZFS, nothing of which is mounted. The missing roots fill the error's text.
func TestSeveralRootsAreListed(t *testing.T) {
	p, ctx := realzfs.NewPool(t, 128), t.Context()
	h, a, b := open(t, p), p.Name+"/a", p.Name+"/b"
	err := errors.Join(h.Create(ctx, a+"/heir", nil, true), h.Create(ctx, b, nil, false), h.Create(ctx, p.Name+"/other", nil, false),
		h.Set(ctx, a, map[string]string{"sharenfs": "ro=@192.0.2.0/24"}), h.Snapshot(ctx, b+"@s"))
	if err != nil {
		t.Fatal(err)
	}
	for _, missing := range []int{0, 1, 200} {
		roots := []string{a}
		for i := range missing {
			roots = append(roots, fmt.Sprint(p.Name, "/absent", i))
		}
		roots = append(roots, b)
		if list, err := h.DatasetsOf(ctx, roots); err != nil || len(list) != 3 || list[2].Name != b {
			t.Errorf("%d missing: datasets %v, %v", missing, list, err)
		}
		if list, err := h.Each(ctx, roots); err != nil || len(list) != 2 || list[0].Name != a {
			t.Errorf("%d missing: each %v, %v", missing, list, err)
		}
		if all, err := h.VersionsOf(ctx, roots); err != nil || len(all[b]) != 1 {
			t.Errorf("%d missing: versions %v, %v", missing, all, err)
		}
		all, err := h.PropertiesOf(ctx, roots)
		own, inherits := all[a].Exports()
		heirs, heirInherits := all[a+"/heir"].Exports()
		if none, _ := all[b].Exports(); err != nil || len(all) != 3 || len(own) != 1 || inherits || len(heirs) != 1 || !heirInherits || none != nil {
			t.Errorf("%d missing: exports %v, %v and %v, %v", missing, own, heirs, none, err)
		}
	}
	if list, err := h.DatasetsOf(ctx, []string{p.Name + "/absent"}); err != nil || len(list) > 0 {
		t.Errorf("only a missing root: %v, %v", list, err)
	}
	if _, err := h.Datasets(ctx, p.Name+"/absent"); !errors.Is(err, zfs.ErrNotExist) {
		t.Errorf("a root that has to exist: %v", err)
	}
}
