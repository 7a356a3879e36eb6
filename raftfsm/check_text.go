package raftfsm

import (
	"maps"
	"slices"
	"unicode/utf8"

	tarnv1 "tarn/proto/tarn/v1"
)

// Bounds of Manila's text fields.
const (
	maxName          = 255
	maxDescription   = 255
	maxMetadataKey   = 255
	maxMetadataValue = 1023
)

func (tx *txn) checkNames(name, description string) *Error {
	length, unit := utf8.RuneCountInString, "characters"
	if tx.s.minVersion < Version7 {
		length, unit = func(s string) int { return len(s) }, "bytes"
	}
	if n := length(name); n > maxName {
		return refuse(InvalidArgument, "name", "has %d %s, %d are allowed", n, unit, maxName)
	}
	if n := length(description); n > maxDescription {
		return refuse(InvalidArgument, "description", "has %d %s, %d are allowed", n, unit, maxDescription)
	}
	return nil
}

func checkMetadata(m map[string]string) *Error {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if n := utf8.RuneCountInString(k); n < 1 || n > maxMetadataKey {
			return refuse(InvalidArgument, "metadata", "a key has %d characters, 1 to %d are allowed", n, maxMetadataKey)
		}
		if n := utf8.RuneCountInString(m[k]); n < 1 || n > maxMetadataValue {
			return refuse(InvalidArgument, "metadata["+k+"]", "has %d characters, 1 to %d are allowed", n, maxMetadataValue)
		}
	}
	return nil
}

// changeMetadata returns a copy of old with the change applied; nil if no key remains. A nil change
// returns old itself.
func changeMetadata(old map[string]string, c *tarnv1.MetadataChange) (map[string]string, *Error) {
	if c == nil {
		return old, nil
	}
	return editMetadata(old, c.GetSet(), c.GetUnset(), c.GetReplace())
}

func editMetadata(old, set map[string]string, unset []string, replace bool) (map[string]string, *Error) {
	if err := checkMetadata(set); err != nil {
		return nil, err
	}
	next := map[string]string{}
	if !replace {
		maps.Copy(next, old)
	}
	for _, k := range unset {
		delete(next, k)
	}
	maps.Copy(next, set)
	if len(next) == 0 {
		return nil, nil
	}
	return next, nil
}
