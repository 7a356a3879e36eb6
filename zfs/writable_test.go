package zfs_test

import (
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// The writer has its file open, through a mount at another path than the dataset's.
func TestWritableMountsAreFencedAtAnyPath(t *testing.T) {
	pool, ctx := realzfs.NewPool(t, 256), t.Context()
	h, ds, elsewhere, reader := open(t, pool), pool.Name+"/f", t.TempDir(), t.TempDir()
	ok(t, h.Create(ctx, ds, map[string]string{zfs.PropCanMount: "on"}, true))
	for _, dir := range []string{elsewhere, reader} {
		ok(t, syscall.Mount(pool.Dir+"/f", dir, "", syscall.MS_BIND, ""))
	}
	ok(t, syscall.Mount("", reader, "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_RDONLY, ""))
	file, err := os.Create(elsewhere + "/log")
	ok(t, err)
	writer := exec.CommandContext(ctx, "sh", "-c", "while echo x; do sleep 0.1; done")
	writer.Stdout = file
	ok(t, writer.Start())
	ok(t, file.Close())
	isWritable := func() bool {
		names, err := h.Writable(ctx)
		ok(t, err)
		return slices.Contains(names, ds)
	}
	if !isWritable() {
		t.Error("the mounts are not found")
	}

	ok(t, h.FenceWritable(ctx, ds))
	t.Log("the writer has ended:", writer.Wait())
	if at := zfs.MountedAt(ds); isWritable() || !slices.Equal(at, []string{reader}) {
		t.Errorf("only the read-only mount must stay, but it is at %v", at)
	}
	ok(t, zfs.Fence(ctx, ds))
	if d, err := h.Dataset(ctx, ds); err != nil || !d.ReadOnly {
		t.Errorf("it is not read-only: %v", err)
	}
}
