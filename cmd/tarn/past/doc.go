// Package past finds the earlier versions of files in a share's snapshots, and copies them back. It works on the
// machine where it runs, with the rights of its process, and needs no cluster.
//
// It reads a snapshot in one of four ways: through .zfs/snapshot, on a server or an NFS client; through a mount of its
// own, as root; through a clone on zfs-fuse; and from a copy of the records of the embedded storage.
//
// It promises to follow no symbolic link that belongs to another user than root or the caller, to replace nothing
// unless it is asked to, and to give a restored file or directory its name only when that is complete.
package past
