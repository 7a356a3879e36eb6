package raftfsm

import (
	tarnv1 "tarn/proto/tarn/v1"
)

// Records that members create take space in the state and in every backup. Quotas limit their number;
// these constants limit their size. Data that exceeded a limit before it was introduced stay, but
// cannot grow.
const (
	// maxMetadata bounds the keys and values of one share, replica or snapshot, in bytes.
	maxMetadata = 16 << 10
	// maxRulesMetadata bounds the metadata of all access rules of a share together, in bytes.
	maxRulesMetadata = 64 << 10
	// maxMessages bounds the user messages of a project; the oldest is dropped.
	maxMessages = 1000
)

func sizeOfMetadata(m map[string]string) (n int) {
	for k, v := range m {
		n += len(k) + len(v)
	}
	return n
}

// checkMetadataFits refuses metadata that have grown beyond their bound.
func (tx *txn) checkMetadataFits(old, next map[string]string) *Error {
	n := sizeOfMetadata(next)
	if tx.s.minVersion < Version7 || n <= maxMetadata || n <= sizeOfMetadata(old) {
		return nil
	}
	return refuse(InvalidArgument, "metadata", "has %d bytes in all keys and values, %d are allowed", n, maxMetadata)
}

// checkRulesMetadata refuses an access rule whose metadata would take its share above
// maxRulesMetadata.
func (tx *txn) checkRulesMetadata(shareID string, asked *tarnv1.AccessRule) *Error {
	n := sizeOfMetadata(asked.GetMetadata())
	if n == 0 || tx.s.minVersion < Version7 {
		return nil
	}
	for r := range tx.s.AccessRulesOfShare(shareID) {
		if r.GetId() != asked.GetId() {
			n += sizeOfMetadata(r.GetMetadata())
		}
	}
	if n <= maxRulesMetadata {
		return nil
	}
	return refuse(InvalidArgument, "metadata", "the access rules of the share would have %d bytes of metadata together, %d are allowed", n, maxRulesMetadata)
}

// boundMessages makes room for one more message of a project.
func (tx *txn) boundMessages(project string) {
	if tx.s.minVersion >= Version7 && tx.s.messagesIn(project) >= maxMessages {
		oldest, _ := first(tx.s.MessagesOfProject(project))
		tx.dropMessage(oldest)
	}
}

// isForeign reports whether the existing record with a caller-chosen id belongs to another project.
// Verbs then report the collision only after all other checks, so that a request that would fail
// anyway reveals nothing about other projects.
func (tx *txn) isForeign(owner, project string) bool {
	return tx.s.minVersion >= Version7 && owner != project
}

// refuseForeign returns the refusal for an id of another project. It deliberately gives no reason.
func refuseForeign() *Error {
	return refuse(InvalidArgument, "id", "cannot be used: choose another one, or leave it out")
}
