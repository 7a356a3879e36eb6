package zfs_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

func tryDigests(t testing.TB, h *zfs.Host, snapshot string, raw bool) (all []zfs.Digest, err error) {
	t.Helper()
	named, err := h.Named(t.Context(), snapshot)
	ok(t, err)
	for d, err := range h.Digests(t.Context(), zfs.DigestRequest{Snapshot: named[0], Raw: raw, Read: func(int) error { return nil }}) {
		if err != nil {
			return nil, err
		}
		all = append(all, d)
	}
	return all, nil
}

func digests(t testing.TB, h *zfs.Host, snapshot string, raw bool) []zfs.Digest {
	t.Helper()
	all, err := tryDigests(t, h, snapshot, raw)
	ok(t, err)
	return all
}

// TestOneWrongByteIsFound changes a real stream, so that no time of the file changes with the byte.
func TestOneWrongByteIsFound(t *testing.T) {
	const owner = 0x5eed5eed
	pool := realzfs.NewPool(t, 128)
	h := open(t, pool)
	ds, dir := share(t, h, pool, "s", 1<<20)
	ok(t, os.Chown(dir+"/data", owner, 0))
	content, err := os.ReadFile(dir + "/data")
	ok(t, errors.Join(err, h.Snapshot(t.Context(), ds+"@1")))
	want := digests(t, h, ds+"@1", false)
	for name, place := range map[string][]byte{"content": content[700_000:700_020], "owner": binary.LittleEndian.AppendUint64(nil, owner)} {
		stream := record(t, h, zfs.SendRequest{Dataset: ds, To: "1"})
		stream[bytes.Index(stream, place)]++
		got, err := zfs.DigestsOf(stream)
		ok(t, err)
		var objects []uint64
		for i, d := range got {
			if d.Like(want[i]) != zfs.Same {
				objects = append(objects, d.Object)
			}
		}
		if paths, err := h.Paths(t.Context(), ds, objects); len(objects) != 1 || !slices.Equal(paths, []string{"/data"}) {
			t.Errorf("%s: objects %v differ, at %q, %v", name, objects, paths, err)
		}
	}
}

func TestBadBlockIsUnreadable(t *testing.T) {
	pool := realzfs.NewPool(t, 128)
	h := open(t, pool)
	ds, dir := share(t, h, pool, "s", 1<<20)
	content, err := os.ReadFile(dir + "/data")
	ok(t, errors.Join(err, h.Snapshot(t.Context(), ds+"@1"), realzfs.Export(pool)))
	spoil(t, pool.File, content[512<<10:][:4096])
	ok(t, realzfs.Import(pool))
	if _, err := tryDigests(t, h, ds+"@1", false); !errors.Is(err, zfs.ErrUnreadable) {
		t.Errorf("got %v", err)
	}
}

func TestVolumesAreCompared(t *testing.T) {
	pool := realzfs.NewPool(t, 128)
	h := open(t, pool)
	a, b := pool.Name+"/a", pool.Name+"/b"
	if !realzfs.Kernel() {
		t.Skip("zfs-fuse has no volumes")
	}
	ok(t, realzfs.Zfs("create", "-s", "-V", "16M", a))
	from := ""
	for _, name := range []string{"1", "2"} {
		shell(t, `until [ -b /dev/zd0 ]; do :; done; dd if=/dev/urandom of=/dev/zd0 bs=4k seek="$0"00 count=50 conv=fsync`, name)
		ok(t, h.Snapshot(t.Context(), a+"@"+name))
		stream := record(t, h, zfs.SendRequest{Dataset: a, From: from, To: name})
		ok(t, h.Receive(t.Context(), zfs.ReceiveRequest{Target: b + "@" + name, Volumes: true}, bytes.NewReader(stream)))
		from = "@" + name
	}
	if !slices.Equal(digests(t, h, a+"@2", false), digests(t, h, b+"@2", false)) || slices.Equal(digests(t, h, a+"@2", false), digests(t, h, b+"@1", false)) {
		t.Error("the digests do not tell the states of a volume apart")
	}
}

func shell(t testing.TB, script string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "sh", append([]string{"-ec", script}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// TestRewrittenRawBlocksAreFound: after zfs rewrite -P, OpenZFS 2.4 leaves the new ciphertext out of a raw increment.
func TestRewrittenRawBlocksAreFound(t *testing.T) {
	r := newSealedRig(t)
	if r.h.Number() < 204 {
		t.Skip("zfs rewrite -P needs OpenZFS 2.4")
	}
	r.write(r.a, "1")
	r.ok(r.raw(r.a, "", "1", r.b))
	shell(t, `zfs set readonly=off "$0"; zfs mount "$0"; zfs rewrite -P -r "$(zfs get -H -o value mountpoint "$0")"; zpool sync`, r.a)
	r.write(r.a, "2")
	r.ok(r.raw(r.a, "@1", "2", r.b))
	equal := slices.Equal(digests(t, r.h, r.a+"@2", true), digests(t, r.h, r.b+"@2", true))
	r.ok(r.h.LoadKey(t.Context(), r.b, r.file))
	_, unreadable := tryDigests(t, r.h, r.b+"@2", false)
	if t.Logf("with its key, the copy reads with the error %v", unreadable); equal != (unreadable == nil) {
		t.Errorf("raw digests are equal: %v", equal)
	}
}

// TestUncompressedCacheLeavesCopiesReadable turns zfs_compressed_arc_enabled off.
func TestUncompressedCacheLeavesCopiesReadable(t *testing.T) {
	const parameter = "/sys/module/zfs/parameters/zfs_compressed_arc_enabled"
	pool := realzfs.NewPool(t, 128)
	if !realzfs.Kernel() {
		t.Skip("zfs-fuse has no compressed cache")
	}
	ok(t, os.WriteFile(parameter, []byte("0"), 0))
	t.Cleanup(func() { ok(t, os.WriteFile(parameter, []byte("1"), 0)) })
	h := open(t, pool)
	ds, dir := share(t, h, pool, "s", 0)
	content := []byte(strings.Repeat("easily compressed ", 100_000))
	ok(t, errors.Join(h.Set(t.Context(), ds, map[string]string{"compression": "lz4"}), os.WriteFile(dir+"/data", content, 0o644), h.Snapshot(t.Context(), ds+"@1")))
	shell(t, `cat "$1/data" >/dev/null; zfs send -c "$0@1" | zfs receive "$0-plain" || true`, ds, dir)
	_, err := os.ReadFile(dir + "-plain/data")
	t.Logf("a copy by zfs send -c reads with the error %v", err)
	stream := record(t, h, zfs.SendRequest{Dataset: ds, To: "1", Flags: zfs.StreamFlags{Compressed: true}})
	ok(t, errors.Join(h.Receive(t.Context(), zfs.ReceiveRequest{Target: ds + "-copy@1"}, bytes.NewReader(stream)), h.Mount(t.Context(), ds+"-copy")))
	if got, err := os.ReadFile(dir + "-copy/data"); err != nil || !bytes.Equal(got, content) {
		t.Errorf("the copy has %d of %d bytes, %v", len(got), len(content), err)
	}
}

// BenchmarkDigests gives the processor time of the whole machine for reading a snapshot, as a ratio to that of the plain
// commands. diff reads two copies, so it is set against two readings.
func BenchmarkDigests(b *testing.B) {
	for name, fill := range map[string]string{
		"large files": `for i in 1 2 3 4; do head -c 64M /dev/urandom >$i; done`,
		"small files": `head -c 80M /dev/urandom | split -a 4 -b 4096`,
	} {
		b.Run(name, func(b *testing.B) {
			pool := realzfs.NewPool(b, 1024)
			h, ds := open(b, pool), pool.Name+"/a"
			shell(b, `zfs create "$0"; (cd "$1/a"; `+fill+`); zfs snapshot "$0@1"; zfs send "$0@1" | zfs receive "$0-copy"`, ds, pool.Dir)
			cold := func(work func()) float64 {
				ok(b, errors.Join(realzfs.Export(pool), realzfs.Import(pool)))
				before := busyTicks(b)
				work()
				return busyTicks(b) - before
			}
			var own, sum, diff float64
			for b.Loop() {
				own += cold(func() { digests(b, h, ds+"@1", false) })
				sum += cold(func() { shell(b, `zfs send "$0@1" | sha256sum`, ds) })
				diff += cold(func() { shell(b, `diff -r "$0/a/.zfs/snapshot/1" "$0/a-copy/.zfs/snapshot/1"`, pool.Dir) })
			}
			var usage syscall.Rusage
			ok(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
			b.ReportMetric(own/sum, "x-sha256sum")
			b.ReportMetric(2*own/diff, "x-diff")
			b.ReportMetric(float64(usage.Maxrss>>10), "MiB-resident")
		})
	}
}

// busyTicks returns the time for which the machine's processors have worked, with the kernel's threads.
func busyTicks(t testing.TB) float64 {
	stat, err := os.ReadFile("/proc/stat")
	ok(t, err)
	var user, nice, system float64
	_, err = fmt.Sscanf(string(stat), "cpu %f %f %f", &user, &nice, &system)
	ok(t, err)
	return user + nice + system
}
