package inventory

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tarn/zfs"
)

// Boundaries translates between a place in a dataset's history and its text in a mark. In memory that place is a createtxg.
// Since zfs send numbers the snapshots anew, a mark names the last snapshot before the boundary instead, as GUID@CREATION.
// Its time counts only if the snapshot is gone, and nothing remembers where it was. Up to 0.9, marks held the createtxg.
type Boundaries struct {
	Versions zfs.History
	// Seen remembers the createtxg of the snapshots that marks name, for the time between their destruction and a new mark. Optional.
	Seen map[string]uint64
}

// NoSnapshot is the text of the boundary before all snapshots.
const NoSnapshot = "0"

// Name returns the text of the boundary after a transaction group.
func (b Boundaries) Name(txg uint64) string {
	for _, v := range slices.Backward(b.Versions) {
		if v.Kind == zfs.KindSnapshot && v.CreateTXG <= txg {
			return b.remember(fmt.Sprintf("%d@%d", uint64(v.GUID), v.Creation.Unix()), v)
		}
	}
	return NoSnapshot
}

func (b Boundaries) remember(text string, v zfs.Version) string {
	if b.Seen != nil {
		b.Seen[text] = v.CreateTXG
	}
	return text
}

// Latest returns the last transaction group that may lie before a boundary, or 0 for a text that names none.
func (b Boundaries) Latest(text string) uint64 {
	txg, created, exact := b.find(text)
	if exact {
		return txg
	}
	for _, v := range b.Versions.Snapshots() {
		if v.Creation.Unix() <= created {
			txg = v.CreateTXG
		}
	}
	return txg
}

// Earliest returns the last transaction group that is sure to lie before a boundary, or 0 for a text that names none.
func (b Boundaries) Earliest(text string) uint64 {
	txg, created, exact := b.find(text)
	if exact {
		return txg
	}
	for _, v := range b.Versions.Snapshots() {
		if v.Creation.Unix() >= created {
			break
		}
		txg = v.CreateTXG
	}
	return txg
}

// find returns the createtxg of a boundary if that is known exactly, and otherwise the time of its snapshot.
func (b Boundaries) find(text string) (txg uint64, created int64, exact bool) {
	first, second, named := strings.Cut(text, "@")
	number, _ := strconv.ParseUint(first, 10, 64) // 0 without the mark
	if !named {
		return number, 0, true
	}
	if v, ok := b.Versions.Find(zfs.GUID(number)); ok {
		b.remember(text, v)
		return v.CreateTXG, 0, true
	}
	txg, exact = b.Seen[text]
	created, _ = strconv.ParseInt(second, 10, 64) // a damaged time is before all snapshots
	return txg, created, exact
}

// HasTXG reports whether the text of a mark has a createtxg, which is true only of the pool on which it was written. No snapshot
// has one below 2.
func HasTXG(text string) bool {
	return slices.ContainsFunc(strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == '-' }), func(part string) bool {
		txg, err := strconv.ParseUint(part, 10, 64)
		return err == nil && txg > 1
	})
}
