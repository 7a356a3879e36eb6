// Package servers tests the Debian package on whole servers in QEMU, with systemd, the kernel's ZFS and its NFS server.
// Each event also happens to a plain export of ZFS, and tarn must never be worse.
//
// The script machines boots the servers. With -args -machines DIR a test leaves them running, and uses those that
// DIR has. So one subtest can be repeated by itself.
package servers
