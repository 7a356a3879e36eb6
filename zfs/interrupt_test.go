package zfs_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// marker is an empty part of a stream. Reading it calls the function.
type marker func()

func (reached marker) Read([]byte) (int, error) {
	reached()
	return 0, io.EOF
}

// TestCancelledReceiveIsOver cancels receives at several moments after the end of their streams. The
// snapshot may arrive, but not after Receive has returned, and the mounted copy then shows its files.
func TestCancelledReceiveIsOver(t *testing.T) {
	pool := realzfs.NewPool(t, 256)
	h := open(t, pool)
	source, dir := share(t, h, pool, "source", 1)
	target := pool.Name + "/copy"
	ok(t, h.Snapshot(t.Context(), source+"@0"))
	ok(t, transfer(t, h, zfs.SendRequest{Dataset: source, To: "0"}, zfs.ReceiveRequest{Target: target + "@0", Properties: map[string]string{zfs.PropReadOnly: "on"}}))
	ok(t, h.Mount(t.Context(), target))
	for i := 1; i <= 6; i++ {
		name, data := fmt.Sprint(i), noise(2<<20+i) // more than the pipe holds, so that the receive has begun
		ok(t, os.WriteFile(dir+"/file", data, 0o600))
		ok(t, h.Snapshot(t.Context(), source+"@"+name))
		stream := record(t, h, zfs.SendRequest{Dataset: source, From: fmt.Sprint("@", i-1), To: name})
		req := zfs.ReceiveRequest{Target: target + "@" + name}

		ctx, cancel := context.WithCancel(t.Context())
		cancelSoon := marker(func() { time.AfterFunc(time.Millisecond<<i, cancel) })
		last := len(stream) - 1
		err := h.Receive(ctx, req, io.MultiReader(bytes.NewReader(stream[:last]), cancelSoon, bytes.NewReader(stream[last:])))
		atOnce := snapshotNames(t, h, target)
		for range 5 { // more transaction groups than the end of a receive takes
			ok(t, h.Sync(t.Context(), pool.Name))
		}
		if later := snapshotNames(t, h, target); !slices.Equal(atOnce, later) {
			t.Fatalf("Receive returned %v with the snapshots %v, and later there are %v", err, atOnce, later)
		}
		if !slices.Contains(atOnce, name) {
			ok(t, h.Receive(t.Context(), req, bytes.NewReader(stream)))
		}
		if got, err := os.ReadFile(pool.Dir + "/copy/file"); err != nil || !bytes.Equal(got, data) {
			t.Fatalf("the copy shows %d bytes instead of %d: %v", len(got), len(data), err)
		}
	}
}

// TestKilledReceiveIsOver kills the command in the middle of its stream. The daemon of zfs-fuse takes the
// rest all the same, and the mounted copy then has to show the files of its newest snapshot.
func TestKilledReceiveIsOver(t *testing.T) {
	pool := realzfs.NewPool(t, 256)
	h := open(t, pool)
	source, dir := share(t, h, pool, "source", 1)
	target, data := pool.Name+"/copy", noise(4<<20)
	ok(t, os.WriteFile(dir+"/file", []byte("old"), 0o600))
	ok(t, h.Snapshot(t.Context(), source+"@0"))
	ok(t, transfer(t, h, zfs.SendRequest{Dataset: source, To: "0"}, zfs.ReceiveRequest{Target: target + "@0", Properties: map[string]string{zfs.PropReadOnly: "on"}}))
	ok(t, h.Mount(t.Context(), target))
	_, err := os.ReadFile(pool.Dir + "/copy/file") // now the kernel caches its size
	ok(t, err)
	ok(t, os.WriteFile(dir+"/file", data, 0o600))
	ok(t, h.Snapshot(t.Context(), source+"@1"))
	stream, req := record(t, h, zfs.SendRequest{Dataset: source, From: "@0", To: "1"}), zfs.ReceiveRequest{Target: target + "@1"}

	killed := make(chan bool, 1)
	kill := marker(func() { killed <- killReceiveOf(req.Target) })
	err = h.Receive(t.Context(), req, io.MultiReader(bytes.NewReader(stream[:3<<20]), kill, bytes.NewReader(stream[3<<20:])))
	if len(killed) == 0 || !<-killed {
		t.Fatalf("no zfs receive was killed, and Receive returned %v", err)
	}
	if err != nil {
		ok(t, h.Receive(t.Context(), req, bytes.NewReader(stream)))
	}
	if got, err := os.ReadFile(pool.Dir + "/copy/file"); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("the copy shows %d bytes instead of %d: %v", len(got), len(data), err)
	}
}

// killReceiveOf kills the zfs receive of a snapshot in a test's pool, and reports whether there was one.
func killReceiveOf(snapshot string) bool {
	processes, _ := os.ReadDir("/proc")
	return slices.ContainsFunc(processes, func(p os.DirEntry) bool {
		pid, err := strconv.Atoi(p.Name())
		args, _ := os.ReadFile(filepath.Join("/proc", p.Name(), "cmdline"))
		return err == nil && bytes.HasSuffix(args, []byte("\x00receive\x00-u\x00"+snapshot+"\x00")) && syscall.Kill(pid, syscall.SIGKILL) == nil
	})
}
