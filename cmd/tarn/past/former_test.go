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
