package retention

import (
	"context"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Rank says how much is lost when a snapshot goes early because its pool is short of space.
type Rank int

// Ranks, in the order in which snapshots go. A copy gives up only the first.
const (
	// RankRecent snapshots stay only because they are among the newest.
	RankRecent Rank = iota
	// RankCopied snapshots are states of the history that a copy has, too.
	RankCopied
	// RankAwaited snapshots stay only for a copy that has not received them.
	RankAwaited
)

// Shortage asks for room.
type Shortage struct {
	Rank Rank
	// Copied are the snapshots that a copy has and keeps.
	Copied map[zfs.GUID]bool
}

// shed picks the snapshots to give up next: all that are only recent, or else the oldest quarter of
// the rank. A state of the replica's own history that no copy has is never among them.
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

// Sheddable returns the snapshots that Shed would remove, were versions the dataset's.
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

// Shed removes snapshots that would stay if the pool had room, and returns them. versions are the
// dataset's, listed a moment ago.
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
