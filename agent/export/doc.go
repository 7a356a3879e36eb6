// Package export makes the mountpoints of replicas reachable for clients.
//
// An exporter translates the access rules of a mountpoint into a server's configuration, reports the
// rules that it could not apply, and can remove the export again. Kernel drives the kernel's NFS
// server, Nfsd runs one in a network namespace, Ganesha drives NFS-Ganesha, and Embedded is an NFS
// server itself. Directory only keeps the durable table, for local users.
//
// Results are read back from the server, Apply is idempotent, and exports that tarn did not create
// stay untouched. Servers receive only canonical prefixes, never a caller's text. If several rules
// match a client, the most specific one wins with every server: Ganesha uses the first match, so its
// list is sorted; exportfs keeps no order, so overlapping networks are split.
package export
