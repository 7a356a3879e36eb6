package retention

import (
	"context"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Rank classifies snapshots by how much is lost if they are destroyed early because the pool is short
// of space.
type Rank int

// Ranks, in the order in which snapshots are destroyed. A secondary sheds only RankRecent.
const (
	// RankRecent snapshots stay only because they are among the newest.
	RankRecent Rank = iota
	// RankCopied snapshots are states of the history that a copy has, too.
	RankCopied
	// RankAwaited snapshots stay only for a copy that has not received them.
	RankAwaited
)

// Shortage is a request to free space by destroying snapshots of one rank.
type Shortage struct {
	Rank Rank
	// Copied are the snapshots that a copy has and keeps.
	Copied map[zfs.GUID]bool
}

// shed picks the snapshots to destroy next: all of RankRecent, or the oldest quarter of another rank.
// It never picks a snapshot that the replica's own policy keeps and no copy has.
func (s Shortage) shed(judged []judgement) (list []zfs.Version) {
	for _, j := range judged {
		dispensable := []tarnv1.RetentionReason{whyRecent}
		switch {
		case s.Rank == RankCopied && s.Copied[j.of.GUID]:
			dispensable = append(dispensable, whyPolicy, whyAwaited)
		case s.Rank == RankAwaited:
			dispensable = append(dispensable, whyAwaited)
		}
		if len(j.reasons) > 0 && !slices.ContainsFunc(j.reasons, func(r reason) bool { return !slices.Contains(dispensable, r.kind) }) {
			list = append(list, j.of)
		}
	}
	if s.Rank == RankRecent {
		return list
	}
	return list[:(len(list)+3)/4]
}

// Sheddable returns the snapshots that Shed would destroy if the dataset had these versions.
func (p *Pruner) Sheddable(ctx context.Context, a *tarnv1.Assignment, versions zfs.History, s Shortage) ([]zfs.Version, error) {
	now := time.Now()
	clones, err := p.clones(ctx, now)
	if err != nil {
		return nil, err
	}
	in, err := p.gather(ctx, a, versions, clones, now)
	if err != nil {
		return nil, err
	}
	return s.shed(in.decide().judged), nil
}

// Shed destroys snapshots that would be kept if the pool had room, and returns them. versions must be
// a fresh listing of the dataset.
func (p *Pruner) Shed(ctx context.Context, a *tarnv1.Assignment, versions zfs.History, s Shortage) ([]zfs.Version, error) {
	list, err := p.Sheddable(ctx, a, versions, s)
	o := Outcome{Left: versions}
	if err == nil {
		err = p.destroy(ctx, list, &o)
	}
	return slices.DeleteFunc(list, func(v zfs.Version) bool {
		_, left := o.Left.Find(v.GUID)
		return left
	}), err
}
