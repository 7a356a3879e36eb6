package inventory

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"

	"tarn/agent/inplace"
	"tarn/agent/naming"
	"tarn/agent/properties"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// UserProperties returns the names of the user properties that the agent reads.
func UserProperties() []string {
	return []string{naming.MarkShare, naming.MarkReplica, naming.MarkRole, naming.MarkEpoch, naming.MarkOp, naming.MarkPeers, naming.MarkSince, naming.MarkFrom, naming.MarkWas, naming.MarkBase, naming.MarkFlags, naming.MarkRoot,
		naming.MarkReceived, naming.MarkPlace, naming.MarkTree, naming.Exclude, naming.MarkFenced, properties.Mark, naming.MarkEarlier, naming.MarkIgnoreWas, zfs.PropSystemdIgnore,
		naming.MarkFormer, properties.QuotaMark, naming.MarkReason, naming.MarkContainer, naming.MarkDeferred, zfs.PropSpared, naming.MarkMoment,
		naming.MarkSource, naming.MarkInert, naming.MarkKey, naming.MarkStays, naming.MarkOffered, naming.MarkTaken, zfs.PropRecorded, zfs.PropBarrier,
		naming.MarkBlocks, naming.MarkCompared, naming.MarkSettings, naming.MarkBackupSettings, naming.MarkOfferedWas, naming.MarkFencedAt,
		properties.LeftQuotaMark, zfs.PropEnclosure}
}

// Values of tarn:role.
const (
	RolePrimary   = "primary"
	RoleReplica   = "replica"
	RoleFenced    = "fenced"
	RoleDivergent = "divergent"
)

// NoOp is the value of tarn:op when no operation is in progress. Old ZFS versions cannot set an empty
// value.
const NoOp = "none"

// Names for staged and diverged data.
const (
	StagingDir   = ".staging"   // parent of datasets that are receiving a full stream
	DivergentDir = ".divergent" // parent of datasets that were put aside
	OfferedDir   = ".offered"   // parent of the datasets of `tarn offsite take` that no replica has yet
	RebasePrefix = "rebase:"    // in tarn:op, followed by the common snapshot's GUID or 0
)

// Marks are the local tarn properties of a dataset.
type Marks struct {
	Share, Replica, Role, Op string
	Epoch                    uint64
}

// MarksOf returns the marks that are set on the dataset itself.
func MarksOf(d zfs.Dataset) Marks {
	m := Marks{Share: d.Local(naming.MarkShare), Replica: d.Local(naming.MarkReplica), Role: d.Local(naming.MarkRole), Op: d.Local(naming.MarkOp)}
	if m.Op == NoOp {
		m.Op = ""
	}
	if n, err := strconv.ParseUint(d.Local(naming.MarkEpoch), 10, 64); err == nil {
		m.Epoch = n
	}
	return m
}

// Are reports whether these are the marks of a replica, also while its dataset is being given back.
func (m Marks) Are(replicaID string) bool {
	return m.Replica == replicaID || m.Replica == naming.ReleasedPrefix+replicaID
}

// Properties returns the marks as user properties.
func (m Marks) Properties() map[string]string {
	return map[string]string{
		naming.MarkShare: m.Share, naming.MarkReplica: m.Replica, naming.MarkRole: m.Role,
		naming.MarkEpoch: strconv.FormatUint(m.Epoch, 10), naming.MarkOp: cmp.Or(m.Op, NoOp),
	}
}

// Rebase returns the GUID of the common snapshot if tarn:op records a rebase.
func (m Marks) Rebase() (common zfs.GUID, ok bool) {
	rest, ok := strings.CutPrefix(m.Op, RebasePrefix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(rest, 10, 64)
	return zfs.GUID(n), err == nil
}

// Owner returns the ids of the share and the replica that a dataset is marked with, or "".
func Owner(d zfs.Dataset) (share, replica string) {
	return d.Local(naming.MarkShare), d.Local(naming.MarkReplica)
}

// IsSecondary reports whether a dataset is marked as a copy that follows another replica.
func IsSecondary(d zfs.Dataset) bool { return MarksOf(d).Role == RoleReplica }

// Lacks returns the access properties of the share that a copy could not set, as "NAME=VALUE, …", or "". An owner lacks
// none, since its own values are the share's.
func (m Marks) Lacks(own zfs.Properties) string {
	if m.Role == RolePrimary {
		return ""
	}
	var assignments []string
	for name, value := range properties.Lacked(own) {
		assignments = append(assignments, name+"="+value)
	}
	slices.Sort(assignments)
	return strings.Join(assignments, ", ")
}

// FlagsOf returns the flags of the streams by which a dataset was received, or "".
func FlagsOf(d zfs.Dataset) string { return d.Local(naming.MarkFlags) }

// PlacedBy returns the ID of the replica that d is in place for the agent with the given base dataset,
// or "".
func PlacedBy(d zfs.Dataset, root string) string { return markedBy(d, naming.MarkPlace, root) }

// HeldBy is like PlacedBy, and also returns the ID of the replica that d is as the source of a backup.
func HeldBy(d zfs.Dataset, root string) string {
	return cmp.Or(PlacedBy(d, root), markedBy(d, naming.MarkSource, root))
}

func markedBy(d zfs.Dataset, mark, root string) string {
	if base := d.Local(mark); base == "" || base != path.Base(root) || strings.HasPrefix(d.Name, root+"/") || MarksOf(d).Role == "" ||
		strings.HasPrefix(MarksOf(d).Replica, naming.ReleasedPrefix) {
		return ""
	}
	return MarksOf(d).Replica
}

// KindOf returns whether a dataset is marked as the source or the copy of a backup, or "" for neither.
func KindOf(d zfs.Dataset) inplace.Kind {
	switch {
	case d.Local(naming.MarkSource) != "":
		return inplace.Source
	case d.Local(naming.MarkInert) != "":
		return inplace.Inert
	}
	return ""
}

// AssignedKind returns whether a replica is assigned as the source or the copy of a backup, or "" for neither.
func AssignedKind(a *tarnv1.Assignment) inplace.Kind {
	switch a.GetBackup() {
	case tarnv1.BackupPart_BACKUP_PART_UNSPECIFIED:
		return ""
	case tarnv1.BackupPart_BACKUP_PART_SOURCE:
		return inplace.Source
	}
	return inplace.Inert
}

// NotedPeers returns the replica IDs in a dataset's tarn:peers mark, oldest first.
func NotedPeers(d zfs.Dataset) []string {
	return strings.FieldsFunc(d.Local(naming.MarkPeers), func(r rune) bool { return r == ',' })
}

// TreeOf returns the id of the share group of a dataset in place, or "".
func TreeOf(d zfs.Dataset) string { return d.Local(naming.MarkTree) }

// WasFenced reports whether a dataset is read-only and not mounted only because of a fence.
func WasFenced(d zfs.Dataset) bool { return d.Local(naming.MarkFenced) != "" }

// WasOwner reports whether a dataset's marks say that it was last the active replica.
func WasOwner(d zfs.Dataset) bool {
	return MarksOf(d).Role == RolePrimary || MarksOf(d).Role == RoleFenced
}

// UnknownOf describes, from its marks, the dataset of a replica that is not assigned to this host.
func UnknownOf(d zfs.Dataset) *tarnv1.UnknownReplica {
	m := MarksOf(d)
	pool, _, _ := strings.Cut(d.Name, "/")
	return &tarnv1.UnknownReplica{
		ReplicaId: m.Replica, ShareId: m.Share, Pool: pool, Dataset: d.Name, Epoch: m.Epoch, Primary: m.Role == RolePrimary, UsedBytes: d.Used,
	}
}
