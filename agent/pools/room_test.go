package pools

import (
	"context"
	"slices"
	"testing"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/zfs"
)

const mib = 1 << 20

// tightPool is a pool with one active replica, tank/users/ann. Each of its snapshots has 100 MiB and a rank;
// beyond is one that stays. free is the free space of the dataset limited, which has a quota unless it is the pool.
type tightPool struct {
	inventory.Engine
	limited    string
	size, free int64
	snapshots  []retention.Rank
	// reserved gives the replica a reservation.
	reserved bool
	// blamed is the quota that the last call of Shed has named.
	blamed string
}

const (
	recent, former, copied, awaited = retention.RankRecent, retention.RankFormer, retention.RankCopied, retention.RankAwaited
	beyond                          = awaited + 1
	ann                             = "tank/users/ann"
)

func (p *tightPool) Dataset(_ context.Context, name string) (zfs.Dataset, error) {
	d := zfs.Dataset{Name: name, Available: 1 << 40}
	if p.limited == "tank" && !p.reserved {
		d.Available = p.free
	}
	if name == p.limited {
		d.Available, d.Used, d.Quota = p.free, p.size-p.free, p.size
	}
	if name == ann {
		d.SnapshotsUsed = int64(len(p.snapshots)) * 100 * mib
		d.User = map[string]zfs.Property{}
		for name, value := range map[string]string{naming.MarkPlace: "tarn", naming.MarkRole: inventory.RolePrimary, naming.MarkReplica: "r"} {
			d.User[name] = zfs.Property{Value: value, Source: zfs.SourceLocal}
		}
	}
	return d, nil
}

func (p *tightPool) Datasets(ctx context.Context, root string) ([]zfs.Dataset, error) {
	d, err := p.Dataset(ctx, root)
	return []zfs.Dataset{d}, err
}

// room returns a Room that has checked the pool twice.
func (p *tightPool) room(t *testing.T) *Room {
	room := &Room{Inventory: inventory.New(p, "tank/tarn"), Replicas: func() []Shedder { return []Shedder{tightReplica{p}} }}
	for range 2 {
		if _, err := room.makeRoom(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return room
}

type tightReplica struct{ *tightPool }

func (tightReplica) Dataset() string { return ann }

func (r tightReplica) Limits() (active, quota bool) { return true, r.limited == ann }

func (r tightReplica) Shed(_ context.Context, rank retention.Rank, quota string) int {
	i := slices.Index(r.snapshots, rank)
	if i < 0 {
		return 0
	}
	r.snapshots, r.free, r.blamed = slices.Delete(r.snapshots, i, i+1), r.free+100*mib, quota
	return 1
}

func TestRoomIsMadeRankByRank(t *testing.T) {
	type ranks = []retention.Rank
	for name, c := range map[string]struct {
		size, free int64
		have, left ranks
		crowded    bool
	}{
		"room enough":     {7000 * mib, 2000 * mib, ranks{recent, copied}, ranks{recent, copied}, false},
		"full of files":   {5000 * mib, 300 * mib, ranks{recent, copied}, ranks{recent, copied}, false},
		"recent ones do":  {5000 * mib, 100 * mib, ranks{copied, awaited, recent}, ranks{copied, awaited}, false},
		"then the former": {5000 * mib, 0, ranks{copied, copied, former, recent}, ranks{copied, copied}, false},
		"then the copied": {5000 * mib, 0, ranks{awaited, copied, copied, recent}, ranks{awaited, copied}, false},
		"none may go":     {5000 * mib, 0, ranks{beyond, beyond}, ranks{beyond, beyond}, true},
		"a twentieth":     {100_000 * mib, 1100 * mib, slices.Repeat(ranks{recent}, 13), slices.Repeat(ranks{recent}, 12), false},
	} {
		p := &tightPool{limited: "tank", size: c.size, free: c.free, snapshots: c.have}
		if room := p.room(t); !slices.Equal(p.snapshots, c.left) || room.Crowded() != c.crowded || (len(room.Shortages()) > 0) != c.crowded {
			t.Errorf("%s: %v are left, crowded: %v, %v", name, p.snapshots, room.Crowded(), room.Shortages())
		}
	}
}

func TestReservedSpaceIsNotShort(t *testing.T) {
	p := &tightPool{limited: "tank", size: 5000 * mib, reserved: true, snapshots: []retention.Rank{recent}}
	if room := p.room(t); len(p.snapshots) != 1 || room.Crowded() {
		t.Errorf("%v are left, crowded: %v", p.snapshots, room.Crowded())
	}
}

func TestAThirdOfAQuotaStaysFree(t *testing.T) {
	for _, limited := range []string{ann, "tank/users"} {
		p := &tightPool{limited: limited, size: 900 * mib, free: 50 * mib, snapshots: slices.Repeat([]retention.Rank{copied}, 8)}
		if room := p.room(t); p.free != 350*mib || p.blamed != limited || len(room.Shortages()) > 0 {
			t.Errorf("the quota of %s has %d MiB free, %q was blamed, and %v is short", limited, p.free/mib, p.blamed, room.Shortages())
		}
		p.free, p.snapshots = 0, []retention.Rank{beyond}
		if room := p.room(t); len(room.Shortages()) != 1 || room.Shortages()[0].GetDataset() != limited || room.Crowded() {
			t.Errorf("with a full quota on %s, %v is short", limited, room.Shortages())
		}
	}
}

// Parity and thick volumes can make a pool nearly full that zpool list calls almost empty.
func TestNearlyFullPoolKeepsItsStates(t *testing.T) {
	p := &tightPool{limited: "tank", size: 100_000 * mib, free: 6000 * mib, snapshots: slices.Repeat([]retention.Rank{recent}, 100)}
	if room := p.room(t); len(p.snapshots) != 100 || room.Crowded() {
		t.Errorf("%d are left, crowded: %v", len(p.snapshots), room.Crowded())
	}
}
