package replicate

import (
	"cmp"
	"path"
	"strconv"
	"strings"

	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/zfs"
)

// Marks returns the names of the user properties that this package reads.
func Marks() []string {
	return []string{naming.MarkShare, naming.MarkReplica, naming.MarkRole, naming.MarkEpoch, naming.MarkOp, naming.MarkPeers, naming.MarkSince, naming.MarkFrom, naming.MarkWas, naming.MarkBase, naming.MarkFlags, naming.MarkRoot,
		naming.MarkReceived, naming.MarkPlace, naming.MarkTree, naming.Exclude, naming.MarkFenced, properties.Mark, naming.MarkEarlier, naming.MarkIgnoreWas, zfs.PropSystemdIgnore,
		naming.MarkFormer, naming.MarkQuotas, naming.MarkReason, naming.MarkContainer, naming.MarkDeferred, zfs.PropSpared, naming.MarkMoment}
}

// Values of tarn:role.
const (
	rolePrimary   = "primary"
	roleReplica   = "replica"
	roleFenced    = "fenced"
	roleDivergent = "divergent"
)

// noOp is the value of tarn:op when no operation is in progress. Old ZFS versions cannot set an empty
// value.
const noOp = "none"

// Names for staged and diverged data.
const (
	stagingDir   = ".staging"   // parent of datasets that are receiving a full stream
	divergentDir = ".divergent" // parent of datasets that were put aside
	rebasePrefix = "rebase:"    // in tarn:op, followed by the common snapshot's GUID or 0
)

// layout provides the names of all datasets that one replica may touch.
type layout struct {
	pool, base, share, replica string
	// place is the name of the dataset of a replica in place, and otherwise "".
	place string
}

func (l layout) root() string { return path.Join(l.pool, l.base) }

func (l layout) dataset() string { return cmp.Or(l.place, path.Join(l.root(), l.replica)) }

func (l layout) staging() string { return path.Join(l.root(), stagingDir, l.replica) }

func (l layout) divergents() string { return path.Join(l.root(), divergentDir) }

// aside returns the n-th candidate name for a divergent copy of the given epoch.
func (l layout) aside(epoch uint64, n int) string {
	name := l.replica + "-" + strconv.FormatUint(epoch, 10)
	if n > 0 {
		name += "-" + strconv.Itoa(n)
	}
	return path.Join(l.divergents(), name)
}

// marks are the local tarn properties of a dataset.
type marks struct {
	share, replica, role, op string
	epoch                    uint64
}

func marksOf(d zfs.Dataset) marks {
	m := marks{share: d.Local(naming.MarkShare), replica: d.Local(naming.MarkReplica), role: d.Local(naming.MarkRole), op: d.Local(naming.MarkOp)}
	if m.op == noOp {
		m.op = ""
	}
	if n, err := strconv.ParseUint(d.Local(naming.MarkEpoch), 10, 64); err == nil {
		m.epoch = n
	}
	return m
}

func (m marks) properties() map[string]string {
	op := m.op
	if op == "" {
		op = noOp
	}
	return map[string]string{
		naming.MarkShare: m.share, naming.MarkReplica: m.replica, naming.MarkRole: m.role,
		naming.MarkEpoch: strconv.FormatUint(m.epoch, 10), naming.MarkOp: op,
	}
}

// rebase returns the GUID of the common snapshot if tarn:op records a rebase.
func (m marks) rebase() (common zfs.GUID, ok bool) {
	rest, ok := strings.CutPrefix(m.op, rebasePrefix)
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
func IsSecondary(d zfs.Dataset) bool { return marksOf(d).role == roleReplica }

// FlagsOf returns the flags of the streams by which a dataset was received, or "".
func FlagsOf(d zfs.Dataset) string { return d.Local(naming.MarkFlags) }
