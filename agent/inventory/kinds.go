package inventory

import (
	"cmp"
	"path"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inplace"
	"tarn/agent/naming"
	"tarn/agent/properties"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Excluded reports whether a dataset's property keeps it out of share groups.
func Excluded(d zfs.Dataset) bool { return naming.IsOn(d.User[naming.Exclude].Value) }

// containerBytes is more than an empty file system references on any layout of disks.
const containerBytes = 1 << 20

// IsContainer reports whether a dataset only holds others: a pool's root, or one that cannot be mounted and
// has next to no data.
func IsContainer(d zfs.Dataset) bool {
	return !strings.Contains(d.Name, "/") || !d.Volume && !d.Mounted && (d.CanMount == "off" || d.Mountpoint == "") && d.Referenced < containerBytes
}

// MayHaveFiles reports whether a dataset is larger than one of its pool that was never mounted, which references
// empty bytes. Encryption adds blocks of its own.
func MayHaveFiles(d zfs.Dataset, empty int64) bool {
	if d.Encrypted {
		empty = 3*empty + 32<<10
	}
	return d.Referenced > empty+empty/16
}

// IsLegacyMount reports whether the dataset is mounted with mountpoint=legacy.
func IsLegacyMount(d zfs.Dataset) bool { return d.Mounted && d.Mountpoint == "" }

// PathOf returns the path at which all replicas of a dataset would be mounted if it were adopted in place.
func PathOf(d zfs.Dataset) string {
	if at := zfs.MountedAt(d.Name); IsLegacyMount(d) && len(at) > 0 {
		return at[0]
	}
	return cmp.Or(d.Mountpoint, "/"+d.Name)
}

// ReasonPlaceholder is the value of naming.MarkReason for an empty parent that tarn had created. The other values are
// those of tarnv1.DivergentReason, in lower case and without the prefix.
const ReasonPlaceholder = "placeholder"

// IsPlaceholder reports whether a dataset that was put aside is such a parent.
func IsPlaceholder(d zfs.Dataset) bool { return d.Local(naming.MarkReason) == ReasonPlaceholder }

// CopyOf describes a dataset that is a finished divergent copy, and returns nil for any other dataset.
// It uses only locally set marks.
func CopyOf(d zfs.Dataset) *tarnv1.DivergentCopy {
	m := MarksOf(d)
	if m.Role != RoleDivergent || m.Replica == "" || IsPlaceholder(d) || path.Base(path.Dir(d.Name)) != DivergentDir {
		return nil
	}
	c := &tarnv1.DivergentCopy{
		Dataset: d.Name, Epoch: m.Epoch, UsedBytes: d.Used, Guid: uint64(d.GUID), ShareId: m.Share, ReplicaId: m.Replica, GroupId: TreeOf(d), Backup: KindOf(d) == inplace.Inert,
		FormerDataset: strings.ToValidUTF8(d.Local(naming.MarkFormer), ""),
		Reason:        tarnv1.DivergentReason(tarnv1.DivergentReason_value["DIVERGENT_REASON_"+strings.ToUpper(d.Local(naming.MarkReason))]),
	}
	if c.Pruned = d.Local(naming.MarkReason) == ReasonPruned; c.GetPruned() {
		c.Reason = tarnv1.DivergentReason_DIVERGENT_REASON_FORKED
	}
	if n, err := strconv.ParseUint(d.Local(naming.MarkBase), 10, 64); err == nil {
		c.BaseGuid = n
	}
	if at, err := time.Parse(time.RFC3339, d.Local(naming.MarkSince)); err == nil {
		c.CreatedAt = timestamppb.New(at)
	}
	return c
}

// CheckYield refuses to promote a share that is cloned from origin, the encrypted copy of a backup. It would become an
// encryption root, which its type does not allow.
func CheckYield(origin, clone zfs.Dataset) error {
	if clone.Encrypted && KindOf(origin) == inplace.Inert && KindOf(clone) == "" {
		return &zfs.Error{Op: "destroy", Object: origin.Name, Class: zfs.ErrHasClones, Text: "another share is a clone of it, and uses its encryption key", Next: "`tarn share delete " + MarksOf(clone).Share + "` first"}
	}
	return nil
}

// IsPoolCopy reports whether a dataset is the copy of a pool's root in a backup.
func IsPoolCopy(d zfs.Dataset) bool {
	source := properties.ParseRecorded(d.Local(zfs.PropRecorded)).Name
	return KindOf(d) == inplace.Inert && source != "" && !strings.Contains(source, "/")
}

// ReasonPruned is the naming.MarkReason of a copy that has forked because another tool has pruned its source.
const ReasonPruned = "pruned"
