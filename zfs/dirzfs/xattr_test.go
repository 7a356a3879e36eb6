package dirzfs_test

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"tarn/internal/testenv"
	"tarn/zfs"
	"tarn/zfs/dirzfs"
)

// aclWithUser is user::rw-, user:1000:r--, group::---, mask::r--, other::--- in the kernel's encoding.
const aclWithUser = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\xe8\x03\x00\x00" +
	"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

func TestClonesAndStreamsKeepTheAttributesOfBricks(t *testing.T) {
	testenv.Root(t)
	ctx := t.Context()
	h := open(t, dirzfs.Pool{Name: "a", Dir: t.TempDir()}, dirzfs.Pool{Name: "b", Dir: t.TempDir()})
	in := func(dataset, name string) string {
		d, err := h.Dataset(ctx, dataset)
		ok(t, err)
		return filepath.Join(d.Mountpoint, name)
	}
	ok(t, h.Create(ctx, "a/x", map[string]string{"canmount": "on"}, false))
	ok(t, os.Mkdir(in("a/x", "brick"), 0o755))
	ok(t, os.WriteFile(in("a/x", "brick/file"), []byte("data"), 0o640))
	ok(t, os.WriteFile(in("a/x", "plain"), nil, 0o640))
	ok(t, os.Symlink("../plain", in("a/x", "brick/symlink")))
	ok(t, unix.Mkfifo(in("a/x", "brick/fifo"), 0o600))
	linked := []string{"brick/file", "brick/symlink", "brick/fifo"}
	for _, name := range linked {
		ok(t, os.Link(in("a/x", name), in("a/x", name+".handle")))
	}
	attributes := []struct {
		node, name, value string
		kept              bool
	}{
		{"brick", "trusted.glusterfs.volume-id", "volume", true},
		{"brick", "system.posix_acl_default", aclWithUser, true},
		{"brick/file", "trusted.gfid", "1", true},
		{"brick/file", "trusted.afr.dirty", "\x00", true},
		{"brick/file", "system.posix_acl_access", aclWithUser, true},
		{"brick/symlink", "trusted.gfid", "2", true},
		{"brick/fifo", "trusted.gfid", "3", true},
		{"plain", "trusted.other", "4", false},
		{"plain", "system.posix_acl_access", aclWithUser, false},
	}
	for _, a := range attributes {
		testenv.Require(t, a.name+" in the temporary directory", unix.Lsetxattr(in("a/x", a.node), a.name, []byte(a.value), 0))
	}
	ok(t, h.Snapshot(ctx, "a/x@1"))
	ok(t, h.Clone(ctx, "a/x@1", "a/clone", nil))
	transfer(t, h, zfs.SendRequest{Dataset: "a/x", To: "1"}, zfs.ReceiveRequest{Target: "b/received@1"})
	for _, dataset := range []string{"a/clone", "b/received"} {
		ok(t, h.Mount(ctx, dataset))
		for _, a := range attributes {
			value := make([]byte, 256)
			n, err := unix.Lgetxattr(in(dataset, a.node), a.name, value)
			if a.kept != (err == nil) || a.kept && string(value[:n]) != a.value {
				t.Errorf("%s of %s in %s: %q, %v", a.name, a.node, dataset, value[:max(n, 0)], err)
			}
		}
		for _, name := range linked {
			first, err := os.Lstat(in(dataset, name))
			ok(t, err)
			if second, err := os.Lstat(in(dataset, name+".handle")); err != nil || !os.SameFile(first, second) {
				t.Errorf("%s in %s has lost its hard link: %v", name, dataset, err)
			}
		}
	}
}
