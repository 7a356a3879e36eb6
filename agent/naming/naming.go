// Package naming has the names that tarn gives to what it makes in a pool beside
// datasets: snapshots, holds and bookmarks.
//
// Released hosts have such names on disk, and peers read each other's: none of them
// may change.
package naming

import (
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"tarn/zfs"
)

// Prefixes of snapshot names.
const (
	replicationPrefix = "tarn."                  // replication snapshots, and retired ones of users
	FinalPrefix       = "tarn-final-"            // + epoch: the last snapshot of an owner
	DivergentPrefix   = "tarn-divergent-"        // + epoch: the head of data put aside
	UserPrefix        = "tarn-user-"             // + snapshot id: asked for by a user
	RetiredPrefix     = replicationPrefix + "x." // + snapshot id: removed by its user, still a base
)

// Tags of holds. Tarn never releases HoldDivergent before the copy is purged.
const (
	HoldLast      = "tarn.last."     // + replica id: the newest snapshot that it received
	HoldStep      = "tarn.step."     // + id of the receiving replica: base and target of its last step, on the source
	HoldDivergent = "tarn:divergent" // data put aside
)

// share8 is the end of a share's id: of a UUID version 7 that is the random part.
func share8(share string) string { return share[max(0, len(share)-8):] }

// stampLayout is the time in a snapshot's name: UTC, and without the colons that Windows clients
// cannot open.
const stampLayout = "2006-01-02_15-04-05Z"

// Replication returns the name of a replication snapshot that is taken at a time. Released builds
// left the time out.
func Replication(share string, epoch, seq uint64, at time.Time) string {
	return fmt.Sprintf("%s%s.%s.%d.%d", replicationPrefix, at.UTC().Format(stampLayout), share8(share), epoch, seq)
}

// Final returns the name of the last snapshot of an epoch's owner.
func Final(epoch uint64, at time.Time) string {
	return fmt.Sprintf("%s%d.%s", FinalPrefix, epoch, at.UTC().Format(stampLayout))
}

// HasTime reports whether the name of a replication snapshot has its time in it.
func HasTime(name string) bool {
	_, rest, _ := strings.Cut(name, ".")
	stamp, _, _ := strings.Cut(rest, ".")
	return len(stamp) == len(stampLayout) && stamp[len(stamp)-1] == 'Z' && IsReplication(name)
}

// Position reads epoch and number back from the name of one of the share's replication snapshots,
// with or without a time. Both are 0 for every other name.
func Position(name, share string) (epoch, seq uint64) {
	rest, ok := strings.CutPrefix(name, replicationPrefix)
	if ok && HasTime(name) {
		_, rest, _ = strings.Cut(rest, ".")
	}
	rest, ours := strings.CutPrefix(rest, share8(share)+".")
	first, second, _ := strings.Cut(rest, ".")
	epoch, badEpoch := strconv.ParseUint(first, 10, 64)
	seq, badSeq := strconv.ParseUint(second, 10, 64)
	if !ok || !ours || badEpoch != nil || badSeq != nil {
		return 0, 0
	}
	return epoch, seq
}

// IsForeign reports whether a snapshot was taken by another tool, or by hand.
func IsForeign(name string) bool {
	return !strings.HasPrefix(name, replicationPrefix) && !strings.HasPrefix(name, "tarn-")
}

// ToolRuns reports a snapshot that another tool took in the last two days: more may follow.
func ToolRuns(v zfs.Version) bool {
	return v.Kind == zfs.KindSnapshot && IsForeign(v.Name) && time.Since(v.Creation) < 48*time.Hour
}

// IsFinal reports that a snapshot is the last one of an epoch's owner.
func IsFinal(name string, epoch uint64) bool {
	rest, ok := strings.CutPrefix(name, FinalPrefix+strconv.FormatUint(epoch, 10))
	return ok && (rest == "" || rest[0] == '.')
}

// IsReplication reports that a snapshot was taken for replication alone, or is kept for
// that alone. All others belong to users or operators.
func IsReplication(name string) bool {
	return strings.HasPrefix(name, replicationPrefix) || strings.HasPrefix(name, FinalPrefix)
}

// HoldOwner returns the id of the replica that a hold of tarn's stands for, or "" for
// every other hold.
func HoldOwner(tag string) string {
	if id, ok := strings.CutPrefix(tag, HoldStep); ok {
		return id
	}
	id, ok := strings.CutPrefix(tag, HoldLast)
	if !ok {
		return ""
	}
	return id
}

// Cursor returns the name of the bookmark that takes the place of a base while its
// replica is away.
func Cursor(base zfs.GUID, replica string) string {
	return "tarn.c." + base.String() + "." + replica
}

// CursorOwner returns the id of the replica that a cursor stands for, or "" for every
// other version.
func CursorOwner(v zfs.Version) string {
	if v.Kind != zfs.KindBookmark {
		return ""
	}
	replica, ok := strings.CutPrefix(v.Name, Cursor(v.GUID, ""))
	if !ok {
		return ""
	}
	return replica
}

// Children finds the replicas' datasets that have others below them, and names one of
// those for each. There is the listing below root, the dataset above all replicas. What
// is staged or put aside does not count.
func Children[D any](there map[string]D, root string) map[string]string {
	children := map[string]string{}
	for name := range there {
		replica, _, below := strings.Cut(strings.TrimPrefix(name, root+"/"), "/")
		if !below || strings.HasPrefix(replica, ".") {
			continue
		}
		of := path.Join(root, replica)
		if first, ok := children[of]; !ok || name < first {
			children[of] = name
		}
	}
	return children
}
