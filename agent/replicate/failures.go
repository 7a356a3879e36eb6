package replicate

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"tarn/agent/datasethome"
	"tarn/agent/inplace"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Bounds of the backoff after a failure. It doubles with each failure, and half of it is random
// jitter.
const (
	firstPause = 100 * time.Millisecond
	longPause  = 30 * time.Second
	// shortPause is the limit for errors that usually clear quickly; see clearsSoon.
	shortPause = time.Second
	// feedPatience is how long a new secondary waits for the feed to announce the source's first
	// snapshot. Thousands of secondaries that kept retrying would prevent the source from taking it.
	feedPatience = quietFor / 2
)

// failure records the consecutive failures of one kind of action, and its backoff.
type failure struct {
	count int
	until time.Time
	since time.Time
	last  time.Time
	err   error
}

func (f *failure) add(err error, now time.Time) {
	if f.count == 0 {
		f.since = now
	}
	f.count++
	f.err, f.last = err, now
	limit := longPause
	if clearsSoon(err) {
		limit = shortPause
	}
	d := min(firstPause<<min(f.count-1, 16), limit)
	f.until = now.Add(d/2 + rand.N(d/2+1))
}

// clearsSoon reports whether err usually clears within moments, as when a peer has yet to catch up.
func clearsSoon(err error) bool {
	return errors.Is(err, stream.ErrNothing) || errors.Is(err, stream.ErrEpoch) || errors.Is(err, stream.ErrDenied) ||
		errors.Is(err, zfs.ErrBusy) || errors.Is(err, zfs.ErrNotExist) || errors.Is(err, datasethome.ErrWaits)
}

// isExpected reports whether err is expected in normal operation, for example because the source has not
// yet received the assignment that this host has.
func isExpected(err error) bool {
	return errors.Is(err, stream.ErrNothing) || errors.Is(err, stream.ErrEpoch) || errors.Is(err, stream.ErrDenied) ||
		errors.Is(err, context.Canceled) || errors.Is(err, errOvertaken) || errors.Is(err, datasethome.ErrWaits)
}

// quietFor is how long such errors may persist before they are reported.
const quietFor = 10 * time.Second

// tolerated reports whether the failure is an expected error that has lasted less than quietFor.
func (f *failure) tolerated() bool { return isExpected(f.err) && time.Since(f.since) < quietFor }

type coded struct {
	err  error
	code tarnv1.ReplicaErrorCode
	// hint is advice for the operator.
	hint string
}

// codes maps error classes to the codes and hints in reports. The first match wins.
func codes() []coded {
	return []coded{
		{zfs.ErrNoSpace, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE, "free space in the pool"},
		{zfs.ErrQuota, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_QUOTA_EXCEEDED, "extend the share"},
		{zfs.ErrKey, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_KEY_UNAVAILABLE, "put the share's key file there"},
		{zfs.ErrPoolUnavailable, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE, "repair the pool"},
		{zfs.ErrHung, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE, "look at the pool and the kernel's log of this host"},
		{zfs.ErrStalled, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE, "look at the pool of this host; the next attempt goes on from what arrived, where the pool can"},
		{zfs.ErrToolMissing, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE, "install the ZFS tools on this host"},
		{zfs.ErrStreamRefused, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_REFUSED, "look at the source host"},
		{zfs.ErrStreamFlags, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_REFUSED, "`tarn replica mend SHARE/HOST` sends the copy anew, and keeps its states"},
		{zfs.ErrBusy, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY, "close what is open on it"},
		{datasethome.ErrWaits, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY, "`tarn group show NAME` lists their problems"},
		{zfs.ErrHeld, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY, "it goes on by itself when nobody holds it"},
		{zfs.ErrHasClones, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY, "it goes on by itself when there is no such clone"},
		{zfs.ErrHasSnapshots, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY, "it goes on by itself when nothing is below it"},
		{zfs.ErrDiverged, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DIVERGED, "the data are put aside before it follows again"},
		{zfs.ErrModified, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DIVERGED, "the data are put aside before it follows again"},
		{stream.ErrNoCommon, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_NO_COMMON_SNAPSHOT, "everything is sent again"},
		{zfs.ErrReadOnly, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE, "import the pool writable"},
		{zfs.ErrStreamTruncated, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE, "the next attempt goes on from what arrived"},
		{zfs.ErrUnclassified, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE, "what the ZFS tools say is not known to tarn: look at this host"},
		{zfs.ErrStreamCorrupt, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_CORRUPT, "check the network and both pools"},
		{stream.ErrStalled, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STALLED, "check the source's pool and the network"},
		{stream.ErrUnreachable, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE, "check the source host and the network"},
		{stream.ErrDenied, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PERMISSION_DENIED, "the source does not know this replica yet"},
		{zfs.ErrPermission, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PERMISSION_DENIED, "give the agent the right to do this"},
		{zfs.ErrUnsupported, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, "use an engine that can do this"},
		{zfs.ErrNotExist, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, "the next attempt looks again"},
	}
}

// explain returns the code and the message with which the error of an action is reported.
func explain(doing kind, err error) (code tarnv1.ReplicaErrorCode, sentence string) {
	sentence = string(doing) + ": " + err.Error()
	if errors.Is(err, zfs.ErrQuota) && (doing == doPull || doing == doPullStaging) {
		// A secondary has no quota, so the limit is on a parent dataset; extending the share would not
		// help.
		return tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE, sentence + " (a copy has no quota of its own: look above it on its host)"
	}
	if why, refused := errors.AsType[inplace.Refusal](err); refused {
		return tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_NOT_MANAGEABLE, why.Error()
	}
	if _, refused := errors.AsType[propertiesRefused](err); refused {
		return tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER,
			sentence + " (upgrade ZFS and the pool on this host, change the property on the active replica, or override it here as docs/operate/storage.md says)"
	}
	if isBusyWithoutOpenFiles(doing, err) {
		return tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY, sentence
	}
	for _, c := range codes() {
		if errors.Is(err, c.err) {
			return c.code, sentence + " (" + c.hint + ")"
		}
	}
	if doing == doExport || doing == doUnexport {
		return tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED, sentence
	}
	return tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_INTERNAL, sentence
}

// isBusyWithoutOpenFiles reports whether err is zfs.ErrBusy, and yet the hint about open files is wrong or one too many.
func isBusyWithoutOpenFiles(doing kind, err error) bool {
	detailed, ok := errors.AsType[*zfs.Error](err)
	return errors.Is(err, zfs.ErrBusy) && (doing == doMount || doing == doStopTarget || ok && detailed.Next != "")
}
