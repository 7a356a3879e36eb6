package past

import (
	"context"
	"testing"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

// The last snapshot of a former owner may have writes. That of an outdated disk only has a late time.
func TestStatesOfAFormerMemberWithTwoCopies(t *testing.T) {
	snapshot := func(name string, at int64) zfs.Version {
		return zfs.Version{Kind: zfs.KindSnapshot, GUID: zfs.GUID(at), Name: name, Creation: time.Unix(at, 0)}
	}
	versions := map[string]zfs.History{
		"owner": {snapshot("a", 100), snapshot("b", 200), snapshot(naming.DivergentPrefix+"1", 300)},
		"disk":  {snapshot("a", 100), snapshot(naming.DivergentPrefix+"1", 400)},
	}
	list := func(_ context.Context, name string) ([]zfs.Version, error) { return versions[name], nil }
	marks := map[string]zfs.Property{
		naming.MarkReason: {Value: "left_group", Source: zfs.SourceLocal},
		naming.MarkSince:  {Value: "2026-01-01T00:00:00Z", Source: zfs.SourceLocal},
	}
	copies := []zfs.Dataset{{Name: "owner", User: marks}, {Name: "disk", User: marks}}
	for i, want := range []int64{300, 100} {
		states, err := statesAmong(t.Context(), list, copies, copies[i])
		if got := states.Newest().Creation.Unix(); err != nil || got != want {
			t.Errorf("%s: its newest state is of %d, want %d: %v", copies[i].Name, got, want, err)
		}
	}
}

// The member y was destroyed, and then the older member db was renamed to y. An off-site host has copies of both.
func TestPresentMemberGetsThePathOfAFormerOne(t *testing.T) {
	offsiteCopy := func(id string, created uint64, stays string) zfs.Dataset {
		return zfs.Dataset{Name: "box/tarn/" + id, CreateTXG: created, User: map[string]zfs.Property{
			naming.MarkShare: {Value: id, Source: zfs.SourceLocal},
			naming.MarkStays: {Value: "root|" + stays, Source: zfs.SourceLocal},
		}}
	}
	all := []zfs.Dataset{
		offsiteCopy("root", 1, "root,100,0,|former,200,300,y"),
		offsiteCopy("present", 2, "present,100,0,db|present,400,0,y"),
		offsiteCopy("former", 3, "former,200,0,y"),
	}
	byDir := placeDatasets(all, map[string]string{"box/tarn/root": "/t", "box/tarn/present": "/t/y", "box/tarn/former": "/t/y"})
	equal(t, idOf(byDir["/t/y"][0]), "present")
	equal(t, idOf(byDir["/box/tarn/former"][0]), "former")
}
