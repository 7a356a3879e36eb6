// Package realzfs provides real ZFS pools to tests. It uses the kernel module if that is loaded.
// Otherwise it starts a zfs-fuse daemon for the test binary in a private mount namespace, so that
// nothing is visible outside or left behind.
//
//	func TestMain(m *testing.M) { os.Exit(realzfs.Main(m)) }
//
//	func TestSomething(t *testing.T) {
//		pool := realzfs.NewPool(t, 512)
//		...
//	}
//
// It needs root, and the Debian package zfs-fuse or the kernel module with
// zfsutils-linux. Tests say why when they have to be skipped; with TARN_REQUIRE_ALL=1
// root's tests fail instead. Imported by tests only; imports zfs.
package realzfs
