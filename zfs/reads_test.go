package zfs_test

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

func TestConcurrentReadsShareCommands(t *testing.T) {
	pool := realzfs.NewPool(t, 128).Name
	var gets atomic.Int32
	h := openWith(t, zfs.Config{Pools: []string{pool}, UserProperties: []string{"tarn:mark"}, Exited: func(c zfs.Call) {
		if c.Op == "get" {
			gets.Add(1)
		}
	}})
	const readers, existing = 60, 4
	name := func(i int) string { return fmt.Sprint(pool, "/d", i%(2*existing)) }
	for i := range existing {
		if err := h.Create(t.Context(), name(i), map[string]string{"tarn:mark": name(i)}, false); err != nil {
			t.Fatal(err)
		}
	}
	var all sync.WaitGroup
	for i := range readers {
		all.Go(func() {
			d, err := h.Dataset(t.Context(), name(i))
			if there := i%(2*existing) < existing; there && d.Local("tarn:mark") != name(i) || !there && !errors.Is(err, zfs.ErrNotExist) {
				t.Errorf("%s: %+v, %v", name(i), d, err)
			}
		})
	}
	if all.Wait(); gets.Load() > readers/3 {
		t.Errorf("%d commands for %d reads", gets.Load(), readers)
	}
}
