// Package dirzfs implements the semantics of package zfs on plain directories, for hosts without ZFS:
// live files in <pool>/mnt, snapshots as content-addressed trees in <pool>/packs and <pool>/meta.db,
// and streams with GUIDs, checksums and resume tokens.
//
// The package is frozen: it gets only the features that the demo needs.
//
// It differs from ZFS in these ways. A snapshot of a mounted dataset is consistent per file, not
// across files; a file that keeps changing is stored as it was read, with a warning. Quotas are
// enforced by snapshot and receive, not on live writes. readonly=on is enforced only by the NFS
// export; local writes succeed and count as written. Writes through mmap are detected only on file
// systems that write pages back, so not on tmpfs. It may import zfs, bbolt and x/sys.
package dirzfs
