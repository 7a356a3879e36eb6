package replicate

import (
	"path"
	"strconv"
	"strings"

	"tarn/agent/properties"
	"tarn/zfs"
)

// User properties that mark a dataset as tarn's. Only local values count: what a
// stream or a parent brings along is other people's word.
const (
	markShare   = "tarn:share"
	markReplica = "tarn:replica"
	markRole    = "tarn:role"
	markEpoch   = "tarn:epoch"
	// markOp is the promotion that fenced the dataset, or the rebase that is under way.
	markOp = "tarn:op"
	// markPeers are the replicas that may have asked here for a step, where the engine
	// cannot say whose holds there are.
	markPeers = "tarn:peers"
	// markBase is the GUID of the snapshot from which a divergent copy parted, 0 for none.
	markBase = "tarn:base"
	// markFlags are the flags of the streams that the replica received: kept for life,
	// because streams of other flags do not fit its blocks.
	markFlags = "tarn:flags"
	// markSince is when a divergent copy was put aside, RFC 3339.
	markSince = "tarn:since"
	// markRoot is the last wish for the root directory that was put in force: a later agent
	// does not undo what clients have done to it since.
	markRoot = "tarn:root"
	// markReceived are the periods in which the dataset followed another replica, as the text of
	// retention.Periods.
	markReceived = "tarn:received"
)

// Marks of a dataset that was there before tarn.
const (
	// markFrom is its former full name, markWas what it was like, as a form of was.
	markFrom = "tarn:managed-from"
	markWas  = "tarn:managed-was"
	tarnMark = "tarn:" // starts every mark
	// releasedPrefix and the replica's id are the mark of what is what it was again.
	releasedPrefix = "released."
)

// Marks are the user properties that this package reads.
func Marks() []string {
	return []string{markShare, markReplica, markRole, markEpoch, markOp, markPeers, markSince, markFrom, markWas, markBase, markFlags, markRoot,
		markReceived, properties.Mark}
}

// Values of tarn:role.
const (
	rolePrimary   = "primary"
	roleReplica   = "replica"
	roleFenced    = "fenced"
	roleDivergent = "divergent"
)

// noOp is the value of tarn:op when nothing is under way: old versions of ZFS set no
// empty value.
const noOp = "none"

// Names of what is not a replica.
const (
	stagingDir   = ".staging"   // full streams arrive below it
	divergentDir = ".divergent" // data put aside live below it
	rebasePrefix = "rebase:"    // + GUID of the common snapshot, 0 for none: value of tarn:op
)

// layout names everything that one replica may touch.
type layout struct {
	pool, base, share, replica string
}

func (l layout) root() string { return path.Join(l.pool, l.base) }

func (l layout) dataset() string { return path.Join(l.root(), l.replica) }

func (l layout) staging() string { return path.Join(l.root(), stagingDir, l.replica) }

func (l layout) divergents() string { return path.Join(l.root(), divergentDir) }

// aside is the n-th name for data put aside in an epoch.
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

// rebase reads the common GUID from a recorded rebase.
func (m marks) rebase() (common zfs.GUID, ok bool) {
	rest, ok := strings.CutPrefix(m.op, rebasePrefix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(rest, 10, 64)
	return zfs.GUID(n), err == nil
}
