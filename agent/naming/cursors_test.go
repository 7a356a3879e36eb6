package naming

import (
	"testing"

	"tarn/zfs"
)

// A copy's base is another tool's snapshot, which has gone. A later one of that tool exists.
func TestCursorOfAForeignSnapshot(t *testing.T) {
	snapshot := func(name string, txg uint64) zfs.Version {
		return zfs.Version{Name: name, Kind: zfs.KindSnapshot, GUID: zfs.GUID(txg), CreateTXG: txg}
	}
	own, base, later := snapshot("tarn.2027-01-03_16-29-00Z.34426a1c.1.1", 1), snapshot("hourly_1", 2), snapshot("hourly_2", 3)
	cursor := snapshot(CursorAmong(zfs.History{own, base}, base, "copy"), base.CreateTXG)
	if cursor.Kind = zfs.KindBookmark; CursorOwner(cursor) != "copy" {
		t.Errorf("%s has the owner %q", cursor.Name, CursorOwner(cursor))
	}
	if doubtful := DoubtfulCursors(zfs.History{own, cursor, later}); len(doubtful) != 0 {
		t.Errorf("after pruning: %v", doubtful)
	}
	if doubtful := DoubtfulCursors(zfs.History{cursor, later}); len(doubtful) != 1 {
		t.Errorf("after tarn's snapshot has gone, too: %v", doubtful)
	}
}

// syncoid's receive has destroyed tarn's snapshot, and then its own base. Another tool's receive explains no missing base.
func TestCursorOfSyncoid(t *testing.T) {
	snapshot := func(name string, txg uint64) zfs.Version {
		return zfs.Version{Name: name, Kind: zfs.KindSnapshot, GUID: zfs.GUID(txg), CreateTXG: txg}
	}
	base, own := snapshot("syncoid_s1_1", 1), snapshot("tarn.2027-01-03_16-29-00Z.34426a1c.1.1", 2)
	cursor := snapshot(CursorAmong(zfs.History{base, own}, base, "copy"), base.CreateTXG)
	if cursor.Kind = zfs.KindBookmark; CursorOwner(cursor) != "copy" || !IsSyncCursor(cursor) {
		t.Errorf("%s has the owner %q", cursor.Name, CursorOwner(cursor))
	}
	for received, want := range map[string]int{"syncoid_s1_2": 0, "__replicate_100-0__": 1} {
		if doubtful := DoubtfulCursors(zfs.History{cursor, snapshot(received, 3)}); len(doubtful) != want {
			t.Errorf("after the receive of %s: %v", received, doubtful)
		}
	}
}

// A copy's base is a snapshot of syncoid. A receive has destroyed that, and tarn's snapshot after it.
func TestCursorOfSyncoidAfterARestore(t *testing.T) {
	snapshot := func(name string, txg uint64) zfs.Version {
		return zfs.Version{Name: name, Kind: zfs.KindSnapshot, GUID: zfs.GUID(txg), CreateTXG: txg}
	}
	before, after := snapshot("tarn.2027-01-03_16-29-00Z.34426a1c.1.1", 1), snapshot("tarn.2027-01-03_16-31-00Z.34426a1c.1.2", 3)
	base, received := snapshot("syncoid_a_1", 2), snapshot("syncoid_b_2", 4)
	for name, c := range map[string]struct {
		had, left zfs.History
		doubtful  int
	}{
		"the dataset only receives":           {zfs.History{base, after}, nil, 0},
		"it went back to the base":            {zfs.History{before, base, after}, zfs.History{before}, 0},
		"it was restored to an earlier state": {zfs.History{before, base, after}, nil, 1},
	} {
		cursor := snapshot(CursorAmong(c.had, base, "copy"), base.CreateTXG)
		cursor.Kind = zfs.KindBookmark
		if doubtful := DoubtfulCursors(append(c.left, cursor, received)); len(doubtful) != c.doubtful {
			t.Errorf("%s: %v", name, doubtful)
		}
	}
}
