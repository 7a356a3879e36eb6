package raftfsm

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/hashicorp/raft"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// roll chains the hash over (index, term, command).
func roll(prev [32]byte, entry *raft.Log) [32]byte {
	h := sha256.New()
	h.Write(prev[:])
	var n [16]byte
	binary.BigEndian.PutUint64(n[:8], entry.Index)
	binary.BigEndian.PutUint64(n[8:], entry.Term)
	h.Write(n[:])
	h.Write(entry.Data)
	return [32]byte(h.Sum(nil))
}

// withOutcomeHashed mixes the outcome of the last entry into the hash, so that CheckHash detects nodes
// that applied the same command with different results. It modifies s in place, which must not be
// published yet. At baseVersion only commands are hashed.
func (s *state) withOutcomeHashed(code Code, dropped int) *state {
	if s.minVersion == baseVersion {
		return s
	}
	var outcome [9]byte
	outcome[0] = byte(code)
	binary.BigEndian.PutUint64(outcome[1:], uint64(dropped))
	s.hash = sha256.Sum256(append(s.hash[:], outcome[:]...))
	return s
}

// ringSize bounds how far back CheckHash can look, in entries.
const ringSize = 1024

// hashRing remembers the hashes after the last entries.
type hashRing struct {
	entries [ringSize]struct {
		index uint64
		hash  [32]byte
	}
}

func (r *hashRing) add(index uint64, hash [32]byte) {
	e := &r.entries[index%ringSize]
	e.index, e.hash = index, hash
}

func (r *hashRing) at(index uint64) ([32]byte, bool) {
	e := &r.entries[index%ringSize]
	return e.hash, e.index == index && index != 0
}

// checkHash compares the leader's hash with this node's hash at the same index. It skips an index that
// has left the ring or precedes the last restore.
func (f *FSM) checkHash(c *raftv1.CheckHash) error {
	have, known := f.hashes.at(c.GetIndex())
	if c == nil || !known {
		return nil
	}
	if string(have[:]) != string(c.GetHash()) {
		return fmt.Errorf("%w (at index %d)", errHash, c.GetIndex())
	}
	f.checked.Store(c.GetIndex())
	return nil
}
