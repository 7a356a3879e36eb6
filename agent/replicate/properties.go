package replicate

import (
	"errors"
	"strconv"

	"tarn/zfs"
)

// Property values.
const (
	on     = "on"
	off    = "off"
	noauto = "noauto"
	none   = "none"
)

const (
	// propChildren is the space used by all child datasets, including volumes.
	propChildren  = "usedbychildren"
	propKeyRoot   = "encryptionroot"
	propKeyStatus = "keystatus"
)

// unlimited returns the properties that remove all quotas. Its counterpart limited sets only refquota,
// the size that df shows: tarn keeps snapshots for replication, and they must not use up the user's
// space.
func unlimited() map[string]string {
	return map[string]string{zfs.PropQuota: none, zfs.PropRefQuota: none}
}

func limited(size int64) map[string]string {
	return map[string]string{zfs.PropQuota: none, zfs.PropRefQuota: strconv.FormatInt(size, 10)}
}

// restingProps returns the marks m together with readonly=on and canmount=noauto. Every dataset starts with
// these, so that a booting host serves no writes.
func restingProps(m marks) map[string]string {
	props := m.properties()
	props[zfs.PropReadOnly], props[zfs.PropCanMount] = on, noauto
	return props
}

// gib is one GiB in bytes.
const gib = int64(1) << 30

func ceilGiB(bytes int64) int64 { return (bytes + gib - 1) / gib }

// foundSize returns the size in GiB for an adopted share without a requested size: the largest of the
// dataset's quota, refquota and used space, and at least 1.
func foundSize(d *zfs.Dataset) int64 { return max(1, ceilGiB(max(d.Quota, d.RefQuota, d.Used))) }

// ignore returns nil if err is of the given class, and err otherwise. It makes operations idempotent.
func ignore(err, class error) error {
	if errors.Is(err, class) {
		return nil
	}
	return err
}
