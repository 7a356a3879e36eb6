// Package audit keeps a tamper-evident log of the actions taken on the cluster.
//
// Decisions are records in the replicated state: a command and its record are one log entry, and each
// record's hash covers the previous one. Every node also copies them to a local file, which is a hash
// chain too. The file adds events that never become commands: requests refused for lack of rights, and
// the intents that precede destructive calls.
//
// It hides redaction, the file's format and its repair after a crash.
//
// It may import raftfsm and proto.
//
// It guarantees that no field marked (tarn.v1.secret) reaches a record, and that Intend returns only
// once the intent is on disk.
package audit
