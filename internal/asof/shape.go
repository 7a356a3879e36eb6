package asof

import (
	"crypto/sha256"
	"encoding/binary"
	"strings"
)

// Every digest of a Shape is at least FirstShape, and less than ten times that.
const FirstShape = 1_000_000

// Shape has the names of the members of a tree, by the ids of their shares. The root has the empty name.
type Shape map[string]string

// Digest returns a number that tells shapes apart. It is in the names of snapshots, so it must not change.
func (s Shape) Digest() uint32 {
	var sum uint64
	for id, name := range s {
		hash := sha256.Sum256([]byte(id + "/" + name))
		sum += binary.BigEndian.Uint64(hash[:])
	}
	return FirstShape + uint32(sum%(9*FirstShape))
}

// NameBelow returns the name of a member's dataset below the root of its tree. One that lies elsewhere has the name given.
func NameBelow(root, dataset, name string) string {
	if below, inside := strings.CutPrefix(dataset, root+"/"); inside && name != "" {
		return below
	}
	return name
}
