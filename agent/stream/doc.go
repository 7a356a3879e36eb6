// Package stream moves snapshots between agents, over plain HTTP/1.1 on mutual TLS.
//
// It implements the protocol: choosing a receiver's next snapshot, the holds that protect base and
// target, resume tokens, the sender's result in the HTTP trailer, rate limits, progress and the stall
// timeout. One long poll per pair of hosts (Board, Feed) notifies receivers when a source's newest
// snapshot changes, and reports when it last equalled the live data. For a comparison it carries the digests of a
// snapshot.
//
// It may import zfs, verify and the protocol messages. The caller supplies TLS, storage and authorization.
//
// A stream's GUIDs are announced before its first byte, errors keep their class across the wire, and a
// token or base that does not belong to the granted dataset is never used.
package stream
