package retention

import (
	"context"
	"slices"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Rank classifies snapshots by how much is lost if they are destroyed early because a pool or a quota is
// short of space.
type Rank int

// Ranks, in the order in which snapshots are destroyed. A secondary sheds only the first two.
const (
	// RankRecent snapshots stay only because they are among the newest.
	RankRecent Rank = iota
	// RankFormer snapshots stay only for the grace period of a replaced policy.
	RankFormer
	// RankCopied snapshots are states of the history that a copy has, too.
	RankCopied
	// RankAwaited snapshots stay only for a copy that has not received them.
	RankAwaited
)

// Shortage is a request to free space by destroying snapshots of one rank.
type Shortage struct {
	Rank Rank
	// Reported has, by the id of a copy, the snapshots that it has reported in the last minutes.
	Reported map[string][]zfs.GUID
}

// copied returns the snapshots that a copy has reported, and that its present policy keeps.
func (s Shortage) copied(a *tarnv1.Assignment, versions zfs.History, now time.Time) map[zfs.GUID]bool {
	copied, own := map[zfs.GUID]bool{}, policyOf(a.GetKeep(), now, Always)
	for _, peer := range a.GetPeers() {
		theirs := policyOf(peer.GetKeep(), now, Always)
		kept, doubtful := theirs.grid(versions, now), own.mayKeepAlone(theirs, versions, now)
		for _, guid := range s.Reported[peer.GetReplicaId()] {
			if _, keeps := kept[guid]; keeps && !doubtful[guid] {
				copied[guid] = true
			}
		}
	}
	return copied
}

// mayKeepAlone returns the snapshots that p keeps, and that the policy of a copy would not keep if a successor were missing
// from versions. The state of the copy's boundary may have been shed here, so that an earlier one only seems to be that.
func (p policy) mayKeepAlone(theirs policy, versions zfs.History, now time.Time) map[zfs.GUID]bool {
	alone, next := map[zfs.GUID]bool{}, map[series]time.Time{}
	for _, s := range slices.Backward(versions) {
		if !p.keepsByAge(s) {
			continue
		}
		own := seriesOf(s.Name)
		for _, r := range p.rules {
			keepsToo := func(other keepRule) bool {
				return other.keeps(s.Creation, r.earliestSuccessor(s.Creation, now), now, own == ofOthers)
			}
			if r.keeps(s.Creation, next[own], now, own == ofOthers) && !slices.ContainsFunc(theirs.rules, keepsToo) {
				alone[s.GUID] = true
			}
		}
		next[own] = s.Creation
	}
	return alone
}

// shed picks the snapshots to destroy next: all of RankRecent, or the oldest quarter of another rank, marked states last.
// It never picks a snapshot that the replica's own policy keeps and no copy has.
func (s Shortage) shed(judged []judgement, copied map[zfs.GUID]bool) (list []zfs.Version) {
	edges := beforeJumps(judged)
	for _, j := range judged {
		if edges[j.of.GUID] {
			continue
		}
		dispensable := []tarnv1.RetentionReason{whyRecent}
		switch {
		case s.Rank == RankFormer:
			dispensable = append(dispensable, whyFormer)
		case s.Rank == RankCopied && copied[j.of.GUID]:
			dispensable = append(dispensable, whyFormer, whyPolicy, whyAwaited)
		case s.Rank == RankAwaited:
			dispensable = append(dispensable, whyFormer, whyAwaited)
		}
		if len(j.reasons) > 0 && !slices.ContainsFunc(j.reasons, func(r reason) bool { return !slices.Contains(dispensable, r.kind) }) {
			list = append(list, j.of)
		}
	}
	if s.Rank == RankRecent {
		return list
	}
	if unmarked := slices.DeleteFunc(slices.Clone(list), func(v zfs.Version) bool { return naming.IsMarked(v.Name) }); len(unmarked) > 0 {
		list = unmarked
	}
	return list[:(len(list)+3)/4]
}

// beforeJumps returns the last snapshot before each jump in a history whose times are out of order. One of them
// shows which snapshots are misdated, and a host whose clock is wrong cannot tell which.
func beforeJumps(judged []judgement) map[zfs.GUID]bool {
	edges, ordered := map[zfs.GUID]bool{}, true
	for i := 1; i < len(judged); i++ {
		step := judged[i].of.Creation.Sub(judged[i-1].of.Creation)
		if ordered = ordered && step >= -clockStep; step < -clockStep || step > maxClockJump {
			edges[judged[i-1].of.GUID] = true
		}
	}
	if ordered {
		return nil
	}
	return edges
}

// Sheddable returns the snapshots that Shed would destroy if the dataset had these versions.
func (p *Pruner) Sheddable(ctx context.Context, a *tarnv1.Assignment, versions zfs.History, s Shortage) ([]zfs.Version, error) {
	now := time.Now()
	clones, err := p.clones(ctx)
	if err != nil {
		return nil, err
	}
	in, err := p.gather(ctx, a, versions, clones, now)
	if err != nil {
		return nil, err
	}
	return s.shed(in.decide().judged, s.copied(a, versions, now)), nil
}

// Shed destroys snapshots that would be kept if the pool had room, and returns them. versions must be
// a fresh listing of the dataset.
func (p *Pruner) Shed(ctx context.Context, a *tarnv1.Assignment, versions zfs.History, s Shortage) ([]zfs.Version, error) {
	list, err := p.Sheddable(ctx, a, versions, s)
	o := Outcome{Left: versions}
	if err == nil {
		err = p.destroy(ctx, a, SpaceShort, list, &o)
	}
	return slices.DeleteFunc(list, func(v zfs.Version) bool {
		_, left := o.Left.Find(v.GUID)
		return left
	}), err
}
