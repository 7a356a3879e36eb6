package replicate

import (
	"strconv"

	"tarn/agent/inventory"
	"tarn/zfs"
)

// Property values.
const (
	on     = "on"
	off    = "off"
	noauto = "noauto"
	none   = "none"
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
func restingProps(m inventory.Marks) map[string]string {
	props := m.Properties()
	props[zfs.PropReadOnly], props[zfs.PropCanMount] = on, noauto
	return props
}

// gib is one GiB in bytes.
const gib = int64(1) << 30
