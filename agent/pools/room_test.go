package pools

import (
	"context"
	"slices"
	"testing"

	"tarn/agent/retention"
	"tarn/zfs"
)

const mib = 1 << 20

// tightPool is a pool with one replica. Each of its snapshots has 100 MiB and a rank; beyond is one that stays.
type tightPool struct {
	free      int64
	snapshots []retention.Rank
}

const beyond = retention.RankAwaited + 1

func (p *tightPool) Dataset(context.Context, string) (zfs.Dataset, error) {
	return zfs.Dataset{Available: p.free, Used: 5000 * mib}, nil
}

func (p *tightPool) Datasets(context.Context, string) ([]zfs.Dataset, error) {
	return []zfs.Dataset{{Name: "r", SnapshotsUsed: int64(len(p.snapshots)) * 100 * mib}}, nil
}

type tightReplica struct{ *tightPool }

func (tightReplica) Dataset() string { return "r" }

func (r tightReplica) Shed(_ context.Context, rank retention.Rank) int {
	i := slices.Index(r.snapshots, rank)
	if i < 0 {
		return 0
	}
	r.snapshots, r.free = slices.Delete(r.snapshots, i, i+1), r.free+100*mib
	return 1
}

func TestRoomIsMadeRankByRank(t *testing.T) {
	const recent, copied, awaited = retention.RankRecent, retention.RankCopied, retention.RankAwaited
	for name, c := range map[string]struct {
		free       int64
		have, left []retention.Rank
		crowded    bool
	}{
		"room enough":     {2000 * mib, []retention.Rank{recent, copied}, []retention.Rank{recent, copied}, false},
		"full of files":   {300 * mib, []retention.Rank{recent, copied}, []retention.Rank{recent, copied}, false},
		"recent ones do":  {100 * mib, []retention.Rank{copied, awaited, recent}, []retention.Rank{copied, awaited}, false},
		"then the copied": {0, []retention.Rank{awaited, copied, copied, recent}, []retention.Rank{awaited, copied}, false},
		"none may go":     {0, []retention.Rank{beyond, beyond}, []retention.Rank{beyond, beyond}, true},
	} {
		p := &tightPool{c.free, c.have}
		room := &Room{Storage: p, Replicas: func() ([]Shedder, bool) { return []Shedder{tightReplica{p}}, true }}
		if _, err := room.makeRoom(t.Context()); err != nil || !slices.Equal(p.snapshots, c.left) || room.Crowded() != c.crowded {
			t.Errorf("%s: %v are left, crowded: %v, %v", name, p.snapshots, room.Crowded(), err)
		}
	}
}
