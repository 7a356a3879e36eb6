package replicate

import (
	"context"
	"errors"
	"fmt"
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

// propShareNFS and propShareSMB make ZFS itself export a mounted dataset, bypassing the share's access
// rules. Not every engine has them.
const (
	propShareNFS = "sharenfs"
	propShareSMB = "sharesmb"
	// propChildren is the space used by all child datasets, including volumes.
	propChildren  = "usedbychildren"
	propKeyRoot   = "encryptionroot"
	propKeyStatus = "keystatus"
)

// managedProps returns the properties that tarn controls on a replica's dataset.
func managedProps() []string {
	return []string{zfs.PropReadOnly, zfs.PropCanMount, zfs.PropMountpoint, zfs.PropQuota, zfs.PropRefQuota}
}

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

// getKnown is like Properties.Get, but it is not an error if the engine does not know a property.
func getKnown(ctx context.Context, e Properties, name string, props ...string) (map[string]zfs.Property, error) {
	found, err := e.Get(ctx, name, props...)
	if err != nil && !errors.Is(err, zfs.ErrInvalid) && !errors.Is(err, zfs.ErrUnsupported) {
		return nil, fmt.Errorf("look at properties of %s: %w", name, err)
	}
	return found, nil
}

// ignore returns nil if err is of the given class, and err otherwise. It makes operations idempotent.
func ignore(err, class error) error {
	if errors.Is(err, class) {
		return nil
	}
	return err
}
