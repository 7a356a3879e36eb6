package replicate

import (
	"slices"
	"time"

	"tarn/zfs"
)

// resync tracks the progress of a requested resync. It is done when the replica has compared its
// snapshots with the source's, and has received a snapshot with all data written before the request.
type resync struct {
	wanted, compared, done uint64 // generations
	// asked is when this worker first saw the generation wanted.
	asked time.Time
	// enough lists snapshots that, according to the source, contain all data written before the
	// request.
	enough []zfs.GUID
}

// ask records the generation that the assignment requests, and reports whether it is new.
func (r *resync) ask(generation uint64, now time.Time) bool {
	if generation == r.wanted {
		return false
	}
	*r = resync{wanted: generation, compared: r.compared, done: r.done, asked: now}
	return true
}

func (r *resync) open() bool { return r.done != r.wanted }

// servedBy records a snapshot that satisfies the open resync. It keeps only the first knownHeads of
// them, since every later snapshot contains the same data.
func (r *resync) servedBy(head zfs.GUID) {
	if r.open() && len(r.enough) < knownHeads && !slices.Contains(r.enough, head) {
		r.enough = append(r.enough, head)
	}
}
