// Package zfs defines tarn's ZFS types (names, GUIDs, datasets, snapshots, streams, capabilities,
// error classes) and Host, which runs zfs(8) and zpool(8). Package dirzfs has the same methods and
// semantics on plain directories; both must pass zfstest.Conformance.
//
// Host runs the tools without a shell, in the C locale, with a timeout and limited output. It accepts
// only validated names, and never runs a forced or recursive destroy, rollback or receive. It probes
// the features of the installed version and the pools (Capabilities), from zfs-fuse (pool version 23)
// to OpenZFS 2.4. It never lists or touches volumes (zvols).
//
// The package knows nothing of the cluster. Snapshots are identified by GUID and ordered by createtxg,
// never by name or time. A createtxg is meaningful only within its pool.
package zfs
