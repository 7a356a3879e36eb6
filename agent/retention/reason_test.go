package retention

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestReasonsAreThoseOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/use/retention.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| reason | when |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	var rows []Reason
	for line := range strings.Lines(table) {
		rows = append(rows, Reason(strings.TrimSpace(strings.Split(line, "|")[1])))
	}
	if slices.Sort(rows); !slices.Equal(rows, slices.Sorted(maps.Keys(spared))) {
		t.Errorf("the manual has the reasons %q", rows)
	}
}

func TestEachReasonDestroysOnlyItsSnapshots(t *testing.T) {
	const taken, asOwner, asCopy = 5, 15, 25
	g := Guard{Taken: 9, Received: Periods{{0, 9}, {20, 29}}, Assignment: &tarnv1.Assignment{
		ReplicaId: "r", Lineage: []*tarnv1.LineageEntry{{OwnerReplicaId: "r"}},
		Keep: &tarnv1.KeepPolicy{Prefixes: []*tarnv1.KeptPrefix{{Prefix: "before-"}}},
	}}
	periodic := naming.Replication("01234567", 1, 1, time.Now())
	for _, c := range []struct {
		name string
		txg  uint64
		want []Reason
	}{
		{periodic, asCopy, []Reason{Expired, SpaceShort, DatasetDeleted, GivenBack, LeftOver, GoneAtSource}},
		{periodic, taken, nil},
		{naming.UserPrefix + "u", asCopy, []Reason{SnapshotDeleted, DatasetDeleted}},
		{naming.UserPrefix + "u", taken, nil},
		{"hourly", asCopy, []Reason{Expired, SpaceShort, DatasetDeleted, InTheWay, LeftOver}},
		{"hourly", asOwner, []Reason{DatasetDeleted, LeftOver}},
		{"hourly", taken, []Reason{InTheWay}},
		{"before-upgrade", asCopy, []Reason{DatasetDeleted, InTheWay}},
		{"before-upgrade", asOwner, []Reason{DatasetDeleted}},
	} {
		v := zfs.Version{Kind: zfs.KindSnapshot, Name: c.name, CreateTXG: c.txg}
		for _, why := range append(slices.Collect(maps.Keys(spared)), "") {
			if allowed := g.Allows(why, v); allowed != slices.Contains(c.want, why) {
				t.Errorf("%q destroys %s of transaction group %d: %t", why, c.name, c.txg, allowed)
			} else if !allowed && !errors.Is(g.Destroy(t.Context(), nil, why, "tank/a", v), zfs.ErrHeld) {
				t.Errorf("%q is not refused for %s", why, c.name)
			}
		}
	}
}

func TestAdoptedCopyKeepsOnlyNamedSnapshotsThatAreInTheWay(t *testing.T) {
	g := Guard{Assignment: &tarnv1.Assignment{Keep: &tarnv1.KeepPolicy{Prefixes: []*tarnv1.KeptPrefix{{Prefix: "before-"}}}}}
	for name, goes := range map[string]bool{"hourly": true, "before-upgrade": false} {
		if g.Allows(InTheWay, zfs.Version{Kind: zfs.KindSnapshot, Name: name, CreateTXG: 5}) != goes {
			t.Errorf("%s goes: %t", name, !goes)
		}
	}
}

// onPool returns five snapshots, a second apart, with the numbers of a pool. gone is the GUID of one that it lacks.
func onPool(first uint64, gone zfs.GUID) (b inventory.Boundaries) {
	for i := range uint64(5) {
		if guid := zfs.GUID(i + 1); guid != gone {
			b.Versions = append(b.Versions, zfs.Version{Kind: zfs.KindSnapshot, GUID: guid, CreateTXG: first + 10*i, Creation: time.Unix(int64(100+i), 0)})
		}
	}
	return b
}

func TestMarksAreTrueOnAnyPool(t *testing.T) {
	old := onPool(500, 0)
	taken, received := old.Name(525), ParsePeriods("501-525,531-", old).Text(old)
	if inventory.HasTXG(taken) || inventory.HasTXG(received) || !inventory.HasTXG("0-525") {
		t.Fatalf("the marks are %s and %s", taken, received)
	}
	for _, first := range []uint64{7, 500, 9000} {
		for gone := range zfs.GUID(6) {
			b := onPool(first, gone)
			for _, v := range b.Versions {
				isTaken, isReceived := v.CreateTXG <= b.Latest(taken), ParsePeriods(received, b).Has(v.CreateTXG)
				if isTaken != (v.GUID <= 3) || isReceived != (v.GUID != 1 && v.GUID != 4) {
					t.Errorf("from %d on, without %d: snapshot %d is taken: %t, received: %t", first, gone, v.GUID, isTaken, isReceived)
				}
			}
		}
	}
}

func TestBoundaryOutlastsItsSnapshotWhateverTheClock(t *testing.T) {
	before, after := onPool(500, 0), onPool(500, 3)
	before.Seen = map[string]uint64{}
	text := before.Name(520)
	after.Seen, after.Versions[3].Creation = before.Seen, time.Unix(1, 0)
	if got := after.Name(after.Latest(text)); got != before.Name(510) {
		t.Errorf("the boundary has moved to %s", got)
	}
}
