// Package notify tells people about the cluster's problems and failovers: by mail, webhook or ntfy, and
// by a heartbeat that stops.
//
// A notifier compares the current problems with those that its outbox lists as announced. Once a
// difference has lasted, it writes one message about all differences into the outbox, and only then
// sends it. A message stays there until each receiver has accepted it, so it may arrive twice, under one
// id.
//
// The leader's notifier (Lead) has its outbox in the Raft log. Every node runs a second one
// (WatchLeader) for the problem that cannot be written to the log, NO_LEADER; its outbox is a file.
//
// Without a receiver, both tell root of critical problems, by the machine's own mail (RootMail).
//
// No error of this package contains a secret, or text from a receiver's response, which might repeat one.
package notify
