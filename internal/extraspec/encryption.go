package extraspec

import (
	"slices"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// EncryptsCapability is the capability of a pool that encrypts the streams which it receives.
const EncryptsCapability = "tarn:encrypts"

// UnsafeSendsCapability marks such a pool if its version of ZFS can damage a dataset that it sends decrypted.
const UnsafeSendsCapability = "tarn:unsafe_sends"

// With this metadata on a replica or on its share, a person accepts that it is less encrypted than its source or its place.
const (
	UnencryptedKey   = "unencrypted"
	UnencryptedValue = "accepted"
)

// AcceptsUnencrypted reports whether one of some sets of metadata says so.
func AcceptsUnencrypted(metadata ...map[string]string) bool {
	return slices.ContainsFunc(metadata, func(m map[string]string) bool { return strings.EqualFold(m[UnencryptedKey], UnencryptedValue) })
}

// Values of tarn:copy_key.
const (
	CopyKeyMade   = "made"
	copyKeyAlways = "always"
)

// KeyCopying returns which key of a share goes to the ordinary hosts of its copies.
func KeyCopying(specs map[string]string) tarnv1.KeyCopying {
	switch {
	case !Encrypted(specs) || IsBackup(specs):
	case specs[CopyKeyKey] == CopyKeyMade:
		return tarnv1.KeyCopying_KEY_COPYING_MADE
	case specs[CopyKeyKey] == copyKeyAlways:
		return tarnv1.KeyCopying_KEY_COPYING_ALWAYS
	}
	return tarnv1.KeyCopying_KEY_COPYING_UNSPECIFIED
}

// PoolEncryption reports whether the specs ask that each replica is encrypted with the key of its pool.
func PoolEncryption(specs map[string]string) bool { return Truth(specs[PoolEncryptionKey]) }

// PoolCan reports whether a pool of a host has a capability. Without a name, any pool will do.
func PoolCan(h *tarnv1.Host, pool, capability string) bool {
	return slices.ContainsFunc(h.GetPools(), func(p *tarnv1.Pool) bool {
		return (pool == "" || p.GetName() == pool) && p.GetCapabilities()[capability] == "true"
	})
}

// ReliesOnPool reports whether only its pool encrypts a replica of a share, so that a copy elsewhere may lie open.
func ReliesOnPool(s *tarnv1.Share, h *tarnv1.Host, pool string) bool {
	return !Encrypted(s.GetExtraSpecs()) && !s.GetTree().GetContainer() && PoolCan(h, pool, EncryptsCapability)
}
