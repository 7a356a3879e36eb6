// Package naming defines the names of the snapshots, holds, bookmarks and marks that tarn creates.
//
// None of these names may change: released versions have written them to disk, and hosts parse each
// other's.
package naming

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"tarn/internal/asof"
	"tarn/zfs"
)

// Prefixes of snapshot names.
const (
	replicationPrefix = "tarn."                  // replication snapshots, and retired user snapshots
	FinalPrefix       = "tarn-final-"            // + epoch: the last snapshot of an owner
	DivergentPrefix   = "tarn-divergent-"        // + epoch: the newest state of a divergent copy
	UserPrefix        = "tarn-user-"             // + snapshot id: asked for by a user
	RetiredPrefix     = replicationPrefix + "x." // + snapshot id: deleted by its user, but still the base of an increment
)

// Tags of holds. Tarn never releases HoldDivergent before the copy is purged.
const (
	HoldLast      = "tarn.last."     // + replica id: the newest snapshot that it received
	HoldStep      = "tarn.step."     // + id of the receiving replica: base and target of its last step, on the source
	HoldDivergent = "tarn:divergent" // a divergent copy
)

// FormerRoot begins the name of the dataset in which the root of a recovered pool arrives, since ZFS cannot receive into
// the root of a pool that has datasets.
const FormerRoot = "former-root"

// share8 returns the last eight characters of a share's id, which are random in a UUID version 7.
func share8(share string) string { return share[max(0, len(share)-8):] }

// stampLayout formats the time in a snapshot's name: UTC, and without colons, which Windows clients
// cannot open.
const stampLayout = "2006-01-02_15-04-05Z"

// Replication returns the name of a replication snapshot taken at the given time. Names from released
// builds lack the time.
func Replication(share string, epoch, seq uint64, at time.Time) string {
	return fmt.Sprintf("%s%s.%s.%d.%d", replicationPrefix, at.UTC().Format(stampLayout), share8(share), epoch, seq)
}

// firstRound is the lowest sequence number that is the id of a round, and no count.
const firstRound = 1e12

// roundsPerShape is the range of the random part of a round.
const roundsPerShape = 1e11

// NewRound returns a sequence number for the snapshots that one call takes of the members of a group. It begins with the
// digest of the tree's asof.Shape.
func NewRound(shape uint32) uint64 {
	return uint64(shape)*roundsPerShape + rand.Uint64N(roundsPerShape)
}

// ShapeOf returns the digest that a round begins with. It is 0 for the stored rounds of 0.8.
func ShapeOf(round uint64) uint32 {
	if shape := round / roundsPerShape; shape >= asof.FirstShape && shape < 10*asof.FirstShape {
		return uint32(shape)
	}
	return 0
}

// Round returns the round of one of the share's snapshots, or 0 if it was taken alone.
func Round(name, share string) uint64 {
	if _, seq := Position(name, share); seq >= firstRound {
		return seq
	}
	return 0
}

// Final returns the name of the last snapshot of an epoch's owner.
func Final(epoch uint64, at time.Time) string {
	return fmt.Sprintf("%s%d.%s", FinalPrefix, epoch, at.UTC().Format(stampLayout))
}

// markedPrefix begins the name of a state that `tarn mark` has taken. IsForeign is true for it, because it is not
// taken in the agent's rounds.
const markedPrefix = "consistent."

// Marked returns the name of a state that `tarn mark` takes at the given time.
func Marked(at time.Time) string { return markedPrefix + at.UTC().Format(stampLayout) }

// IsMarked reports whether `tarn mark` has taken a snapshot.
func IsMarked(name string) bool {
	stamp, ok := strings.CutPrefix(name, markedPrefix)
	return ok && len(stamp) == len(stampLayout) && strings.HasSuffix(stamp, "Z")
}

// Means reports whether a person's text stands for a snapshot: it is the snapshot's name, or the time in that name.
func Means(text, name string) bool {
	return text == name || HasTime(name) && strings.Split(name, ".")[1] == text
}

// HasTime reports whether the name of a replication snapshot has its time in it.
func HasTime(name string) bool {
	_, rest, _ := strings.Cut(name, ".")
	stamp, _, _ := strings.Cut(rest, ".")
	return len(stamp) == len(stampLayout) && stamp[len(stamp)-1] == 'Z' && IsReplication(name)
}

// Position parses the epoch and sequence number from the name of one of the share's replication
// snapshots, with or without a time. Both are 0 for every other name.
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

// Epoch returns the epoch whose owner has taken one of the share's snapshots, or 0 if its name does not say.
func Epoch(name, share string) uint64 {
	for _, prefix := range []string{FinalPrefix, DivergentPrefix} {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			epoch, _ := strconv.ParseUint(rest[:len(rest)-len(strings.TrimLeft(rest, "0123456789"))], 10, 64)
			return epoch
		}
	}
	epoch, _ := Position(name, share)
	return epoch
}

// IsForeign reports whether a snapshot was taken by another tool, or by hand.
func IsForeign(name string) bool {
	return !strings.HasPrefix(name, replicationPrefix) && !strings.HasPrefix(name, "tarn-")
}

// IsSync reports whether v is a snapshot that syncoid has taken for one run. It destroys that after the next run.
func IsSync(v zfs.Version) bool {
	return v.Kind == zfs.KindSnapshot && strings.HasPrefix(v.Name, "syncoid_")
}

// NewestSync returns the newest version for which IsSync holds, or the zero value.
func NewestSync(versions []zfs.Version) (newest zfs.Version) {
	for _, v := range versions {
		if IsSync(v) && v.CreateTXG >= newest.CreateTXG {
			newest = v
		}
	}
	return newest
}

// ToolRuns reports whether v is a foreign snapshot from the last two days, which suggests that another
// snapshot tool is still active.
func ToolRuns(v zfs.Version) bool {
	return v.Kind == zfs.KindSnapshot && IsForeign(v.Name) && time.Since(v.Creation) < 48*time.Hour
}

// IsFinal reports whether name is that of the last snapshot of the given epoch's owner.
func IsFinal(name string, epoch uint64) bool {
	rest, ok := strings.CutPrefix(name, FinalPrefix+strconv.FormatUint(epoch, 10))
	return ok && (rest == "" || rest[0] == '.')
}

// IsReplication reports whether a snapshot exists only for replication. All others belong to users or
// operators.
func IsReplication(name string) bool {
	return strings.HasPrefix(name, replicationPrefix) || strings.HasPrefix(name, FinalPrefix)
}

// HoldOwner returns the replica id in a HoldStep or HoldLast tag, or "" for every other tag.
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

// OthersAmong reports whether a listing has snapshots of another dataset than the replica's, because a rename gave
// its name to that one.
func OthersAmong(versions []zfs.Version, replica string) bool {
	return slices.ContainsFunc(versions, func(v zfs.Version) bool {
		return v.Owner != "" && strings.TrimPrefix(v.Owner, ReleasedPrefix) != replica
	})
}

// States describes snapshots for a restore. asked is a person's name for one of them, or "".
func States(snapshots zfs.History, asked string) (all []asof.State) {
	for _, v := range snapshots {
		all = append(all, asof.State{GUID: uint64(v.GUID), Time: v.Creation, Marked: IsMarked(v.Name), Named: asked != "" && Means(asked, v.Name)})
	}
	return all
}

// Unsealed returns the snapshots of a divergent copy without the last one, if that was taken to put the copy aside.
// The time of that snapshot does not tell the age of its data.
func Unsealed(snapshots zfs.History) zfs.History {
	if len(snapshots) > 1 && strings.HasPrefix(snapshots.Newest().Name, DivergentPrefix) {
		return snapshots[:len(snapshots)-1]
	}
	return snapshots
}
