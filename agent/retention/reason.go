package retention

import (
	"context"
	"fmt"
	"strings"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Reason says why a snapshot is destroyed. The reasons are the rows of the table in docs/use/retention.md.
type Reason string

// All reasons.
const (
	// Expired means that no policy keeps the snapshot.
	Expired Reason = "expired"
	// SpaceShort means that its pool or a quota is nearly full.
	SpaceShort Reason = "space short"
	// SnapshotDeleted means that its user has deleted it.
	SnapshotDeleted Reason = "snapshot deleted"
	// DatasetDeleted means that it goes with its replica, its divergent copy, or a first copy that is begun again.
	DatasetDeleted Reason = "dataset deleted"
	// GivenBack means that its dataset is no replica any more, and no policy keeps it.
	GivenBack Reason = "given back"
	// InTheWay means that another tool took it on a copy, where it has no changes and blocks a stream.
	InTheWay Reason = "in the way"
	// LeftOver means that only a former owner has it, and no file has changed in it.
	LeftOver Reason = "left over"
	// GoneAtSource means that another tool has destroyed it on the source, and no file has changed in it.
	GoneAtSource Reason = "gone at the source"
)

// traits are the facts about a snapshot that can protect it.
type traits uint

const (
	isTarns     traits = 1 << iota // tarn took it for itself, or its user has deleted it
	isUsers                        // a user's snapshot of the share
	isForeign                      // a person or another tool took it
	isUnclaimed                    // foreign, and no policy applies to it
	isNamed                        // a rule keep:PREFIX names it
	isOriginal                     // foreign, and from a time in which the dataset was no copy, so that it may exist only here
	isTaken                        // it is from before `tarn offsite take`
)

// spared has, for each reason, the snapshots that it never destroys.
var spared = map[Reason]traits{
	Expired:         isTaken | isUsers | isNamed | isUnclaimed,
	SpaceShort:      isTaken | isUsers | isNamed | isUnclaimed,
	SnapshotDeleted: isTaken | isTarns | isForeign,
	DatasetDeleted:  isTaken,
	GivenBack:       isTaken | isUsers | isForeign,
	InTheWay:        isTarns | isUsers | isOriginal,
	LeftOver:        isTaken | isUsers | isNamed,
	GoneAtSource:    isTaken | isUsers | isForeign,
}

// Guard knows what protects the snapshots of one dataset.
type Guard struct {
	// Assignment is nil for a dataset that is no replica.
	Assignment *tarnv1.Assignment
	Received   Periods
	// Taken is the last transaction group before `tarn offsite take`, or 0.
	Taken uint64
	// Now is the time at which the policy is read.
	Now time.Time
}

func (g Guard) traitsOf(v zfs.Version, p policy) (t traits) {
	if g.Taken > 0 && v.CreateTXG <= g.Taken {
		t = isTaken
	}
	switch {
	case strings.HasPrefix(v.Name, naming.UserPrefix):
		return t | isUsers
	case !naming.IsForeign(v.Name):
		return t | isTarns
	}
	if !p.removable(v) {
		t |= isUnclaimed
	}
	if p.ruleForName(v) != "" {
		t |= isNamed
	}
	// An adopted copy has followed its source before, by another tool.
	if !g.Received.Has(v.CreateTXG) && (t&isNamed != 0 || HasOwned(g.Assignment)) {
		t |= isOriginal
	}
	return t | isForeign
}

// HasOwned reports whether the lineage names the replica as an owner.
func HasOwned(a *tarnv1.Assignment) bool {
	for _, e := range a.GetLineage() {
		if e.GetOwnerReplicaId() == a.GetReplicaId() {
			return true
		}
	}
	return false
}

// Allows reports whether a reason may destroy all of some snapshots.
func (g Guard) Allows(why Reason, snapshots ...zfs.Version) bool {
	protecting, known := spared[why]
	p := policyOf(g.Assignment.GetKeep(), g.Now, g.Received)
	for _, v := range snapshots {
		if g.traitsOf(v, p)&protecting != 0 {
			return false
		}
	}
	return known
}

// Destroyer is the storage that Guard.Destroy needs.
type Destroyer interface {
	DestroySnapshots(ctx context.Context, dataset string, names ...string) error
}

// Destroy is the only function that destroys snapshots. The caller has just listed them in the dataset, and has found that the
// reason is true. If that does not allow one of them, all stay, and the error is zfs.ErrHeld.
func (g Guard) Destroy(ctx context.Context, e Destroyer, why Reason, dataset string, snapshots ...zfs.Version) error {
	names := make([]string, len(snapshots))
	for i, v := range snapshots {
		names[i] = v.Name
	}
	if !g.Allows(why, snapshots...) {
		text := fmt.Sprintf("tarn destroys no such snapshot for the reason %q", why)
		return &zfs.Error{Op: "destroy", Object: dataset + "@" + strings.Join(names, ","), Class: zfs.ErrHeld, Text: text}
	}
	return e.DestroySnapshots(ctx, dataset, names...)
}
