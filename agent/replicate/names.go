package replicate

import (
	"cmp"
	"path"
	"strconv"
	"strings"

	"tarn/agent/properties"
	"tarn/zfs"
)

// Marks are the ZFS user properties that identify a dataset as tarn's. Only local values count; values
// that were received or inherited describe another dataset.
const (
	markShare   = "tarn:share"
	markReplica = "tarn:replica"
	markRole    = "tarn:role"
	markEpoch   = "tarn:epoch"
	// markOp is the promotion that fenced the dataset, or the rebase that is under way.
	markOp = "tarn:op"
	// markPeers lists the replicas that may have pulled from this dataset. It is used to find their
	// holds on engines that cannot list holds.
	markPeers = "tarn:peers"
	// markBase is the GUID of the snapshot at which a divergent copy forked, or 0 for none.
	markBase = "tarn:base"
	// markFlags holds the flags of the streams that the replica received. They are kept for the
	// replica's lifetime, because streams with other flags would not match its blocks.
	markFlags = "tarn:flags"
	// markSince is when a divergent copy was put aside, RFC 3339.
	markSince = "tarn:since"
	// markRoot is the revision of the root directory's owner and mode that was last applied. It keeps
	// a restarted agent from undoing later changes by clients.
	markRoot = "tarn:root"
	// markReceived holds the periods in which the dataset followed another replica, as the text of
	// retention.Periods.
	markReceived = "tarn:received"
	// markPlace is the agent's base, on a dataset in place. Several agents may share a pool.
	markPlace = "tarn:place"
	// markTree is the id of the share group, on a dataset in place.
	markTree = "tarn:tree"
)

// Exclude is the user property with which people keep a dataset out of a share group (on), or take it in
// against a pattern (off). It is inherited, and is no mark.
const Exclude = "tarn:exclude"

// MarkFenced is on a dataset that was fenced with its group before it could become a member.
const MarkFenced = "tarn:fenced"

// Marks of an adopted dataset.
const (
	// markFrom is its former full name, and markWas its former state, encoded by was.String.
	markFrom = "tarn:managed-from"
	markWas  = "tarn:managed-was"
	// markEarlier is the createtxg of its newest snapshot at that time, if those up to it have to stay.
	markEarlier = "tarn:earlier"
	// markIgnoreWas is its own former value of zfs.PropSystemdIgnore, or "none".
	markIgnoreWas = "tarn:ignore-was"
	tarnMark      = "tarn:" // prefix of every mark
	// releasedPrefix precedes the replica's ID in markReplica once the former properties are restored.
	releasedPrefix = "released."
)

// Marks returns the names of the user properties that this package reads.
func Marks() []string {
	return []string{markShare, markReplica, markRole, markEpoch, markOp, markPeers, markSince, markFrom, markWas, markBase, markFlags, markRoot,
		markReceived, markPlace, markTree, Exclude, MarkFenced, properties.Mark, markEarlier, markIgnoreWas, zfs.PropSystemdIgnore}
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
	m := marks{share: local(d, markShare), replica: local(d, markReplica), role: local(d, markRole), op: local(d, markOp)}
	if m.op == noOp {
		m.op = ""
	}
	if n, err := strconv.ParseUint(local(d, markEpoch), 10, 64); err == nil {
		m.epoch = n
	}
	return m
}

func local(d zfs.Dataset, name string) string {
	if p, ok := d.User[name]; ok && p.Source == zfs.SourceLocal {
		return p.Value
	}
	return ""
}

func (m marks) properties() map[string]string {
	op := m.op
	if op == "" {
		op = noOp
	}
	return map[string]string{
		markShare: m.share, markReplica: m.replica, markRole: m.role,
		markEpoch: strconv.FormatUint(m.epoch, 10), markOp: op,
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
func Owner(d zfs.Dataset) (share, replica string) { return local(d, markShare), local(d, markReplica) }
