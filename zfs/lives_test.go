package zfs_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"tarn/internal/testenv"
	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// life is a dataset and its copy, which change roles.
type life struct {
	t           *testing.T
	h           *zfs.Host
	rand        *rand.Rand
	owner, copy string
	flags       zfs.StreamFlags
	key         string
	open        []*os.File // deleted, and not closed
	blocks      map[string]zfs.Blocks
	seen        map[string]int // how often each event has taken effect
}

// TestCopiesStayEqualInRandomLives: no ordinary event gives a false alarm, or makes a receiver doubt its block sizes.
func TestCopiesStayEqualInRandomLives(t *testing.T) {
	pools := []realzfs.Pool{realzfs.NewPool(t, 1024), realzfs.NewPool(t, 1024)}
	h, random, seen := open(t, pools...), testenv.Rand(t), map[string]int{}
	caps, err := h.Capabilities(t.Context())
	ok(t, err)
	lives := 200
	if realzfs.Kernel() {
		lives = 20
	}
	key := filepath.Join(t.TempDir(), "key")
	ok(t, os.WriteFile(key, []byte(strings.Repeat("k", 32)), 0o600))
	for n := range lives {
		a, b := fmt.Sprintf("%s/%d", pools[0].Name, n), fmt.Sprintf("%s/%d", pools[1].Name, n)
		l := &life{t: t, h: h, rand: random, owner: a + "/share", copy: b + "/share", key: key, blocks: map[string]zfs.Blocks{}, seen: seen}
		l.begin(caps, n)
		l.live(caps)
		ok(t, realzfs.DestroyAll(a))
		ok(t, realzfs.DestroyAll(b))
	}
	t.Logf("%d lives on %s %s: %v", lives, caps.Engine, caps.Version, seen)
	wanted := []string{"clone", "compression", "hole", "open and deleted", "promotion"}
	if realzfs.Kernel() {
		wanted = append(wanted, "attribute", "large attribute", "ACL", "large dnodes", "raw")
	}
	if caps.DecryptingSends {
		wanted = append(wanted, "cloned blocks", "encrypted parents")
	}
	for _, event := range wanted {
		if seen[event] == 0 {
			t.Errorf("no life had the event %q", event)
		}
	}
}

// begin creates the dataset: plain, with a key of its own, or below parents with keys, which is what tarn:pool_encryption does.
func (l *life) begin(caps zfs.Capabilities, n int) {
	encrypted := []string{"-o", "encryption=on", "-o", "keyformat=raw", "-o", "keylocation=file://" + l.key}
	var parents, own []string
	l.flags, _ = zfs.NegotiateFlags(caps.StreamFlags(), caps.StreamFlags(), false)
	switch {
	case n%3 == 1 && caps.Raw:
		own, l.flags = encrypted, zfs.StreamFlags{Raw: true}
		l.seen["raw"]++
	case n%3 == 2 && caps.DecryptingSends:
		parents = encrypted
		l.seen["encrypted parents"]++
	}
	if realzfs.Kernel() {
		parents = append(parents, "-o", "acltype=posix", "-o", "xattr="+pick(l.rand, "sa", "on"))
		if n%2 == 0 {
			parents = append(parents, "-o", "dnodesize="+pick(l.rand, "auto", "4k"))
			l.seen["large dnodes"]++
		}
	}
	parents = append(parents, "-o", "recordsize="+pick(l.rand, "4k", "32k", "128k"))
	for _, ds := range []string{l.owner, l.copy} {
		ok(l.t, realzfs.Zfs(slices.Concat([]string{"create", "-o", "atime=off"}, parents, []string{filepath.Dir(ds)})...))
	}
	if n%4 != 3 {
		ok(l.t, realzfs.Zfs(slices.Concat([]string{"create"}, own, []string{l.owner})...))
		return
	}
	clone := l.owner
	l.owner += "-origin"
	ok(l.t, realzfs.Zfs(slices.Concat([]string{"create"}, own, []string{l.owner})...))
	l.change()
	ok(l.t, l.h.Snapshot(l.t.Context(), l.owner+"@origin"))
	ok(l.t, l.h.Clone(l.t.Context(), l.owner+"@origin", clone, map[string]string{zfs.PropCanMount: "on"}))
	l.owner = clone
	l.seen["clone"]++
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func (l *life) live(caps zfs.Capabilities) {
	ctx, from := l.t.Context(), ""
	for round := range 4 {
		l.change()
		name := fmt.Sprint(round)
		ok(l.t, l.h.Snapshot(ctx, l.owner+"@"+name))
		for _, f := range l.open {
			ok(l.t, f.Close())
		}
		l.open = nil
		stream, err := l.h.Send(ctx, zfs.SendRequest{Dataset: l.owner, From: from, To: name, Flags: l.flags})
		ok(l.t, err)
		learned := func(b zfs.Blocks) error { l.blocks[l.copy] = b; return nil }
		ok(l.t, l.h.Receive(ctx, zfs.ReceiveRequest{Target: l.copy + "@" + name, Raw: l.flags.Raw, Blocks: l.blocks[l.copy], Learned: learned}, stream))
		ok(l.t, stream.Close())
		want, got := digests(l.t, l.h, l.owner+"@"+name, l.flags.Raw), digests(l.t, l.h, l.copy+"@"+name, l.flags.Raw)
		if !slices.EqualFunc(got, want, same) || l.blocks[l.copy].Mixed {
			l.t.Fatalf("%s@%s has\n%v\nand %s, with %+v,\n%v", l.owner, name, want, l.copy, l.blocks[l.copy], got)
		}
		if from = "@" + name; l.rand.IntN(3) == 0 && (caps.Encryption || !l.flags.Raw) {
			l.promote(name)
		}
	}
}

func same(copy, source zfs.Digest) bool {
	return copy.Object == source.Object && copy.Like(source) == zfs.Same
}

func (l *life) promote(last string) {
	ctx := l.t.Context()
	ok(l.t, l.h.Unmount(ctx, l.owner, false))
	ok(l.t, l.h.Rollback(ctx, l.owner+"@"+last)) // the deleted files were closed since
	l.owner, l.copy = l.copy, l.owner
	if l.flags.Raw {
		d, err := l.h.Dataset(ctx, l.owner)
		ok(l.t, err)
		ok(l.t, l.h.LoadKey(ctx, d.EncryptionRoot, l.key))
	}
	ok(l.t, l.h.Mount(ctx, l.owner))
	l.seen["promotion"]++
}

// change lets some events happen to a few files. An event that the filesystem refuses does not count.
func (l *life) change() {
	d, err := l.h.Dataset(l.t.Context(), l.owner)
	ok(l.t, err)
	name := func() string { return filepath.Join(d.Mountpoint, pick(l.rand, "a", "b", "c", "d/a", "d/b", "d/e/a")) }
	events := l.events(name)
	for range 5 + l.rand.IntN(25) {
		path, e := name(), pick(l.rand, events...)
		_ = os.MkdirAll(filepath.Dir(path), 0o755)
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
		if err != nil {
			continue
		}
		if e.happen(f) == nil {
			l.seen[e.name]++
		}
		if !slices.Contains(l.open, f) {
			ok(l.t, f.Close())
		}
	}
}

type event struct {
	name   string
	happen func(*os.File) error
}

func (l *life) events(other func() string) []event {
	size := func() int { return pick(l.rand, 1, 100, 5000, 128<<10, 128<<10+1, 700_000) }
	write := func(f *os.File, data []byte, at int) error { _, err := f.WriteAt(data, int64(at)); return err }
	attribute := func(f *os.File, name string, value []byte) error { return unix.Fsetxattr(int(f.Fd()), name, value, 0) }
	return []event{
		{"write", func(f *os.File) error { return write(f, noise(size()), 0) }},
		{"text", func(f *os.File) error { return write(f, []byte(strings.Repeat("a", size())), size()) }},
		{"zeros", func(f *os.File) error { return write(f, make([]byte, size()), size()) }},
		{"hole", func(f *os.File) error { return write(f, noise(10), 1<<30+size()) }},
		{"punched hole", func(f *os.File) error {
			return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, int64(size()), int64(size()))
		}},
		{"truncate", func(f *os.File) error { return f.Truncate(int64(size() - 1)) }},
		{"remove", func(f *os.File) error { return os.Remove(f.Name()) }},
		{"remove directory", func(*os.File) error { return os.RemoveAll(strings.TrimSuffix(other(), "/e/a") + "/e") }},
		{"rename", func(f *os.File) error { return os.Rename(f.Name(), other()) }},
		{"link", func(f *os.File) error { return os.Link(f.Name(), other()) }},
		{"symlink", func(f *os.File) error {
			return os.Symlink(strings.Repeat("t", size()%900), f.Name()+fmt.Sprint(size()))
		}},
		{"owner", func(f *os.File) error { return f.Chown(size(), size()) }},
		{"attribute", func(f *os.File) error { return attribute(f, "user.small", noise(10)) }},
		{"large attribute", func(f *os.File) error { return attribute(f, "user.large", noise(pick(l.rand, 600, 9000))) }},
		{"no attribute", func(f *os.File) error { return unix.Fremovexattr(int(f.Fd()), "user.large") }},
		{"ACL", func(f *os.File) error { return attribute(f, "system.posix_acl_access", acl(uint32(size()))) }},
		{"open and deleted", func(f *os.File) error { l.open = append(l.open, f); return os.Remove(f.Name()) }},
		{"compression", func(*os.File) error {
			return realzfs.Zfs("set", "compression="+pick(l.rand, "off", "on", "gzip"), pick(l.rand, filepath.Dir(l.owner), filepath.Dir(l.copy)))
		}},
		{"cloned blocks", func(f *os.File) error {
			to, err := os.Create(f.Name() + "-cloned")
			if err != nil {
				return err
			}
			defer to.Close()
			ok(l.t, l.h.Sync(l.t.Context(), strings.Split(l.owner, "/")[0]))
			return unix.IoctlFileClone(int(to.Fd()), int(f.Fd()))
		}},
	}
}

// acl returns a POSIX ACL that names one user, as the kernel takes it.
func acl(user uint32) []byte {
	const owner, named, group, mask, others, readWrite = 1, 2, 4, 0x10, 0x20, 6 << 16
	b, _ := binary.Append(nil, binary.LittleEndian, []uint32{
		2, owner | readWrite, 0, named | readWrite, user, group | readWrite, 0, mask | readWrite, 0, others, 0,
	})
	return b
}
