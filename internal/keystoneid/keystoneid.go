// Package keystoneid converts between Keystone's user ids and the UUIDs under which tarn stores them.
package keystoneid

import (
	"encoding/hex"
	"slices"
	"strings"

	"github.com/google/uuid"
)

// Stored returns the UUID for a user id. The longer ids of users from a directory (LDAP) are hashed.
func Stored(id string) string {
	if u, err := uuid.Parse(id); err == nil {
		return u.String()
	}
	return uuid.NewSHA1(uuid.NameSpaceOID, []byte("keystone user "+id)).String()
}

// Spelled undoes Stored. A hashed id stays as it is, unless it is that of one of the known ids.
func Spelled(stored string, known ...string) string {
	if i := slices.IndexFunc(known, func(id string) bool { return Stored(id) == stored }); i >= 0 {
		return known[i]
	}
	if u, err := uuid.Parse(stored); err != nil || u.Version() != 4 { // Keystone makes its own ids at random
		return stored
	}
	return strings.ReplaceAll(stored, "-", "")
}

// Is reports whether text has the form of Keystone's ids: 32 or 64 hexadecimal digits.
func Is(text string) bool {
	raw, err := hex.DecodeString(text)
	return err == nil && (len(raw) == 16 || len(raw) == 32)
}
