// Package privsep implements privilege separation: the agent runs as an ordinary user, and a small
// root process, the helper, performs the few operations that need root.
//
// The helper listens on a Unix socket and serves one user, identified by SO_PEERCRED. Each connection
// carries one call from a fixed list of verbs. The helper runs no shell, accepts no program path, and
// validates every argument: zfs(8) and zpool(8) commands must have a form that package zfs builds,
// with datasets below the configured base or in a granted place, and properties that expose nothing (see Policy). Streams
// flow through file descriptors passed with the call. The helper inspects the first record of each
// incoming stream, which could otherwise make zfs receive set properties or clone other data. Every
// call is logged.
//
// A compromised agent can still write and destroy replicas below the base, since that is its job. The
// helper protects everything else on the machine.
//
// It imports zfs, agent/export and agent/endpoint for the NFS servers, agent/mirror, agent/inplace,
// agent/units, and their messages.
package privsep
