// Package backup reads and writes the backup files of a control plane. A file contains metadata, the
// replicated state, and a checksum over both.
//
// It hides the layout: one line that names the format, one line of JSON (Info), the
// state as raftfsm writes snapshots, and the SHA-256 of all that.
//
// It may import raftfsm. It knows nothing of the cluster, the network or the API.
//
// It guarantees that this version can restore every file that Check accepts. A damaged or truncated
// file is distinguished from a newer one, and the error names the next step.
package backup
