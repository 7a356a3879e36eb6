package verify

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/cespare/xxhash/v2"

	"tarn/zfs"
)

// Notes are what a dataset knows about the fault that zfs.Blocks describes. They keep up one rule: a copy that is not in doubt
// has no larger blocks than its source, and one that is not Mixed has the same. So a promotion needs comparisons only if the
// new owner is Mixed. A copy that is not Known keeps the rule by judging each increment before it is received: see Suspicious.
type Notes struct {
	zfs.Blocks
	// Known means that Blocks covers all files: each of their streams was watched, or they were compared.
	Known bool `json:"known,omitempty"`
	// Former is set on a former owner until it hears from its source, which has watched its files arrive.
	Former bool `json:"former,omitempty"`
	// Unsure is the last Term whose owner may have had smaller blocks than a copy, or 0.
	Unsure uint64 `json:"unsure,omitempty"`
	// Unwatched is the last Term whose owner was not Known, or 0.
	Unwatched uint64 `json:"unwatched,omitempty"`
	// Doubt is the GUID of the last snapshot that arrived before increments which may spoil files, or 0. A number that names no
	// snapshot, such as the createtxg of older programs, stands for the newest.
	Doubt uint64 `json:"doubt,omitempty"`
	// Bookmarked is the GUID of the last snapshot of a backup whose successor was sent from a bookmark, until a later one
	// has been compared. Another tool's `zfs receive -F` can leave the bookmark of a discarded state, with no trace of that.
	Bookmarked uint64 `json:"bookmarked,omitempty"`

	// Since is when the copy first heard from a source that can compare. New means that this was its first transfer.
	Since time.Time `json:"since,omitzero"`
	New   bool      `json:"new,omitempty"`
}

// Source is the part of its Notes that a source tells with each step.
type Source struct {
	Smallest  uint32 `json:"smallest,omitempty"`
	Known     bool   `json:"known,omitempty"`
	Unsure    uint64 `json:"unsure,omitempty"`
	Unwatched uint64 `json:"unwatched,omitempty"`
}

// Term returns a number for an epoch of a share. A share that begins with the data of another one also gets its Notes, so the
// epoch alone could repeat.
func Term(shareID string, epoch uint64) uint64 { return xxhash.Sum64String(shareID) + epoch }

// ParseNotes reads the result of String. Any other text gives the Notes of a dataset that knows nothing.
func ParseNotes(text string) (n Notes) {
	if json.Unmarshal([]byte(text), &n) != nil {
		return Notes{}
	}
	return n
}

// String returns the value of naming.MarkBlocks.
func (n Notes) String() string {
	text, _ := json.Marshal(n) // numbers and a time
	return string(text)
}

// AsSource returns the part that the dataset tells its copies.
func (n Notes) AsSource() Source { return Source{n.Smallest, n.Known, n.Unsure, n.Unwatched} }

// Filled returns the notes of a dataset that is about to get a full stream.
func Filled(from Source, now time.Time) Notes {
	return Notes{Known: true, Unsure: from.Unsure, Unwatched: from.Unwatched, Since: second(now), New: true}
}

// second returns a time that is the same after String and ParseNotes.
func second(t time.Time) time.Time { return t.Truncate(time.Second).UTC() }

// Hearing returns the notes of a copy after it has heard from its source, and before it receives on top of the snapshot with
// the GUID head. first means that it has never followed.
func (n Notes) Hearing(from Source, head uint64, first bool, now time.Time) Notes {
	if n.Since.IsZero() {
		n.Since, n.New = second(now), first
	}
	if n.Former {
		n.Blocks, n.Known, n.Former = n.With(zfs.Blocks{Smallest: from.Smallest}), from.Known, false
	}
	if n.Unwatched != from.Unwatched {
		n.Unwatched, n.Known = from.Unwatched, false
	}
	if n.Unsure != from.Unsure {
		n.Unsure = from.Unsure
		return n.Doubting(head)
	}
	return n
}

// Suspicious reports whether a copy that is not Known may have larger blocks than a file of its source. That needs an earlier
// promotion. recordSize returns that of the share, and is called only if it matters.
func (n Notes) Suspicious(recordSize func() uint32) bool {
	if n.Known || n.Smallest == 0 {
		return false
	}
	largest := recordSize()
	switch {
	case n.Large && largest <= zfs.DefaultRecordSize: // it has been lowered again
		return true
	case n.Unwatched != 0:
		largest = max(largest, zfs.DefaultRecordSize)
	}
	return n.Mixed || n.Outgrown(largest)
}

// Doubting returns the notes of a copy whose increments after the snapshot with the GUID head may spoil it.
func (n Notes) Doubting(head uint64) Notes {
	n.Doubt = cmp.Or(n.Doubt, head, 1)
	return n
}

// Compared returns the notes after a comparison that found the copy equal. recordSize is that of the share.
func (n Notes) Compared(found zfs.Blocks, recordSize uint32) Notes {
	n.Blocks = n.With(found)
	// The increments since the compared snapshot were watched without knowing of its blocks.
	n.Mixed = n.Mixed || !n.Known && n.Outgrown(recordSize)
	n.Known, n.Doubt = true, 0
	return n
}

// Promoted returns the notes of a copy that becomes the owner in a Term. suspect means that something else speaks against its
// blocks.
func (n Notes) Promoted(term uint64, suspect bool) Notes {
	if suspect || n.Mixed || n.Doubt != 0 {
		n.Unsure = term
	}
	if !n.Known {
		n.Unwatched = term
	}
	n.Blocks, n.Former, n.Doubt, n.Bookmarked = zfs.Blocks{Smallest: n.Smallest}, false, 0, 0
	return n
}

// Demoted returns the notes of an owner that becomes a copy. It has not watched the files that were written to it.
func (n Notes) Demoted() Notes {
	n.Known, n.Former = false, true
	return n
}
