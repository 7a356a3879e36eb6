package retention

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"tarn/agent/naming"
	"tarn/zfs"
)

func version(guid int, name string, refs int) zfs.Version {
	return zfs.Version{Kind: zfs.KindSnapshot, Dataset: "p/d", Name: name, GUID: zfs.GUID(guid), CreateTXG: uint64(guid), UserRefs: refs}
}

func TestPruneTable(t *testing.T) {
	k := input{
		versions: []zfs.Version{
			version(1, "tarn.s.1.1", 0), version(2, "tarn-user-a", 0), version(3, "operators", 0), version(4, "tarn.s.1.2", 1),
			version(5, "tarn.s.1.3", 1), version(6, "tarn-final-1", 1), version(7, "tarn.s.2.1", 0), version(8, "tarn.s.2.2", 1),
			version(9, "tarn.x.b", 0), version(10, "tarn-divergent-1", 1), version(11, "tarn.s.2.3", 1), version(12, "tarn.s.2.4", 0),
		},
		tags: map[string][]string{
			"tarn.s.1.2": {"tarn.step.peer"}, "tarn.s.1.3": {"tarn.step.gone"}, "tarn-final-1": {"tarn.last.me"},
			"tarn.s.2.2": {"operator"}, "tarn-divergent-1": {"tarn:divergent"},
		},
		self: "me", peers: []string{"peer"}, unknown: map[string]bool{"gone": true}, protected: map[zfs.GUID]bool{7: true}, recent: 1,
	}
	got := k.decide()
	var names []string
	for _, v := range got.destroy {
		names = append(names, v.Name)
	}
	if want := []string{"tarn.s.1.1", "tarn.s.1.3", "tarn-final-1", "tarn.x.b"}; !slices.Equal(names, want) {
		t.Errorf("destroys %v, want %v", names, want)
	}
	if want := []release{{"tarn.step.gone", "tarn.s.1.3"}, {"tarn.last.me", "tarn-final-1"}}; !slices.Equal(got.release, want) || got.stale != 1 {
		t.Errorf("releases %v, %d of them stale, want %v and 1", got.release, got.stale, want)
	}
}

// An unknown owner loses its holds and bookmarks, so those of other tools must have none.
func TestOtherToolsHaveNoOwner(t *testing.T) {
	bookmark := zfs.Version{Kind: zfs.KindBookmark, Name: "zrepl_CURSOR"}
	got := owners([]zfs.Version{bookmark}, map[string][]string{"tarn.s.1.1": {"operator", "tarn.step.peer"}})
	if !slices.Equal(got, []string{"peer"}) {
		t.Errorf("the owners are %q", got)
	}
}

func TestUsersSnapshotIsKnownByItsName(t *testing.T) {
	if got := (input{}).ownerReasons(version(1, "tarn-user-a", 0)); len(got) != 1 || got[0].kind != whyUser {
		t.Errorf("it stays for %v", got)
	}
}

func TestSilentPeerNeedsOnlyAProtectedSnapshot(t *testing.T) {
	in := input{peers: []string{"peer"}, protected: map[zfs.GUID]bool{1: true}}
	for guid, want := range map[int][]string{1: {"peer"}, 2: nil} {
		if got := in.silentPeers(version(guid, "tarn.s.1.1", 0)); !slices.Equal(got, want) {
			t.Errorf("snapshot %d is needed by %v", guid, got)
		}
	}
}

// anyKeeping draws a dataset with every kind of snapshot, hold and cursor.
func anyKeeping(t *rapid.T) input {
	names := []string{"tarn.s.1.%d", "tarn-user-%d", "operator-%d", "tarn-final-%d", "tarn-divergent-%d", "tarn.x.%d"}
	tags := []string{
		"tarn.step.peer", "tarn.step.other", "tarn.step.gone", "tarn.step.new", "tarn.last.me", "tarn.last.gone", "tarn.last.new",
		"tarn:divergent", "operator",
	}
	k := input{
		self: "me", peers: []string{"peer", "other"}, unknown: map[string]bool{"gone": true}, tags: map[string][]string{},
		late: map[release]bool{}, protected: map[zfs.GUID]bool{}, fixed: map[zfs.GUID]bool{},
	}
	k.following, k.recent = rapid.Bool().Draw(t, "following"), rapid.IntRange(0, 4).Draw(t, "recent")
	for i := range rapid.IntRange(1, 20).Draw(t, "n") {
		v := version(i+1, fmt.Sprintf(rapid.SampledFrom(names).Draw(t, "name"), i), 0)
		if rapid.IntRange(0, 6).Draw(t, "bookmarked") == 0 {
			cursor := naming.Cursor(v.GUID, rapid.SampledFrom([]string{"peer", "gone", "new"}).Draw(t, "cursor"))
			k.versions = append(k.versions, zfs.Version{Kind: zfs.KindBookmark, Dataset: "p/d", Name: cursor, GUID: v.GUID, CreateTXG: v.CreateTXG})
		}
		k.tags[v.Name] = rapid.SliceOfNDistinct(rapid.SampledFrom(tags), 0, 3, rapid.ID[string]).Draw(t, "tags")
		for _, tag := range k.tags[v.Name] {
			k.late[release{tag, v.Name}] = rapid.Bool().Draw(t, "late")
		}
		v.UserRefs = len(k.tags[v.Name]) + rapid.SampledFrom([]int{0, 0, 0, 1}).Draw(t, "unlisted")
		k.protected[v.GUID] = rapid.IntRange(0, 4).Draw(t, "protected") == 0
		if rapid.IntRange(0, 8).Draw(t, "fixed") == 0 {
			k.fixed[v.GUID], k.protected[v.GUID] = true, true
		}
		k.versions = append(k.versions, v)
	}
	return k
}

// TestPruneKeeps checks the laws of retention on anything.
func TestPruneKeeps(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k := anyKeeping(t)
		got := k.decide()
		converted, marked := map[string][]string{}, map[zfs.GUID]bool{}
		for _, c := range got.convert {
			converted[c.of.Name] = c.replicas
		}
		newest := zfs.GUID(0)
		for _, v := range k.versions {
			if v.Kind == zfs.KindSnapshot {
				newest = v.GUID
			} else if id := naming.CursorOwner(v); id != "gone" {
				marked[v.GUID] = true
			}
		}
		for _, v := range got.destroy {
			left := v.UserRefs
			for _, r := range got.release {
				if r.name == v.Name {
					left--
				}
			}
			based := !k.protected[v.GUID] || marked[v.GUID] || len(converted[v.Name]) > 0
			if v.GUID == newest || left > 0 || k.fixed[v.GUID] || !based || !naming.IsReplication(v.Name) {
				t.Fatalf("destroys %+v with %d holds left", v, left)
			}
		}
		for _, r := range got.release {
			checkRelease(t, k, r, converted[r.name])
		}
		for _, v := range got.cursors {
			if naming.CursorOwner(v) != "gone" {
				t.Fatalf("removes cursor %s", v.Name)
			}
		}
	})
}

// checkRelease: a hold goes when its replica is a stranger, when it is an old
// receipt of our own, or when a bookmark for its peer takes its place.
func checkRelease(t *rapid.T, k input, r release, bookmarked []string) {
	switch r.tag {
	case "tarn.step.gone", "tarn.last.gone":
	case "tarn.last.me":
		if k.following {
			t.Fatalf("a follower releases its receipt %+v", r)
		}
	case "tarn.step.peer", "tarn.step.other":
		if !k.late[r] || !slices.Contains(bookmarked, strings.TrimPrefix(r.tag, naming.HoldStep)) {
			t.Fatalf("releases %+v without a bookmark in its place", r)
		}
	default:
		t.Fatalf("releases %+v", r)
	}
}

// TestUnknownReplicasHaveAnHour: what a replica holds is let go exactly when it was
// unknown at every look of more than an hour, however peers come and go.
func TestUnknownReplicasHaveAnHour(t *testing.T) {
	ids := []string{"a", "b", "c"}
	rapid.Check(t, func(t *rapid.T) {
		var s unknownReplicas
		since := map[string]time.Time{} // since when, by the model
		now := time.Unix(0, 0)
		for range rapid.IntRange(1, 40).Draw(t, "looks") {
			now = now.Add(time.Duration(rapid.IntRange(1, 40).Draw(t, "minutes")) * time.Minute)
			holding := rapid.SliceOfDistinct(rapid.SampledFrom(ids), rapid.ID[string]).Draw(t, "holding")
			known := map[string]bool{}
			for _, id := range rapid.SliceOfDistinct(rapid.SampledFrom(ids), rapid.ID[string]).Draw(t, "known") {
				known[id] = true
			}
			late := s.note(holding, known, now)
			for _, id := range ids {
				if known[id] || !slices.Contains(holding, id) {
					delete(since, id)
				} else if since[id].IsZero() {
					since[id] = now
				}
				if want := !since[id].IsZero() && now.Sub(since[id]) > time.Hour; late[id] != want {
					t.Fatalf("%s, unknown since %v: late %v", id, since[id], late[id])
				}
			}
		}
	})
}

// TestAwayBudgetLeavesTheLineage: a base that the share's history counts on stays
// a snapshot, whoever is away.
func TestAwayBudgetLeavesTheLineage(t *testing.T) {
	k := input{
		versions: []zfs.Version{version(1, "tarn.s.1.1", 1), version(2, "tarn.s.1.2", 1), version(3, "tarn.s.1.3", 0)},
		tags:     map[string][]string{"tarn.s.1.1": {"tarn.step.peer"}, "tarn.s.1.2": {"tarn.step.peer"}},
		late:     map[release]bool{{"tarn.step.peer", "tarn.s.1.1"}: true, {"tarn.step.peer", "tarn.s.1.2"}: true},
		self:     "me", peers: []string{"peer", "silent"}, recent: 1,
		protected: map[zfs.GUID]bool{1: true, 2: true}, fixed: map[zfs.GUID]bool{1: true},
	}
	v := k.decide()
	if len(v.convert) != 1 || v.convert[0].of.GUID != 2 || strings.Join(v.convert[0].replicas, " ") != "peer silent" || len(v.destroy) != 1 {
		t.Errorf("%+v", v)
	}
}

// TestBookmarkedBaseGoes: the process died between releasing the holds of a base
// that has become a bookmark, and destroying it.
func TestBookmarkedBaseGoes(t *testing.T) {
	cursor := zfs.Version{Kind: zfs.KindBookmark, Dataset: "p/d", Name: naming.Cursor(1, "peer"), GUID: 1, CreateTXG: 1}
	k := input{
		versions: []zfs.Version{cursor, version(1, "tarn.s.1.1", 0), version(2, "tarn.s.1.2", 0), version(3, "tarn.s.1.3", 0)},
		self:     "me", peers: []string{"peer"}, recent: 1, protected: map[zfs.GUID]bool{1: true, 2: true},
	}
	if v := k.decide(); len(v.destroy) != 1 || v.destroy[0].GUID != 1 || len(v.cursors) != 0 {
		t.Errorf("%+v", v)
	}
}

// TestClaimedSnapshotsLeaveTheNewestOwn: the share is idle, its peer is away, and another tool goes on taking snapshots.
func TestClaimedSnapshotsLeaveTheNewestOwn(t *testing.T) {
	k := input{
		versions: []zfs.Version{version(1, "tarn.s.1.1", 0), version(2, "tarn.s.1.2", 1), version(3, "autosnap_1", 0), version(4, "autosnap_2", 0)},
		tags:     map[string][]string{"tarn.s.1.2": {"tarn.step.peer"}}, late: map[release]bool{{"tarn.step.peer", "tarn.s.1.2"}: true},
		self: "me", peers: []string{"peer"}, recent: 1, policy: policy{claims: []string{"autosnap_"}},
	}
	if got := names(k.decide().destroy); !slices.Equal(got, []string{"tarn.s.1.1", "autosnap_1"}) {
		t.Errorf("destroys %v", got)
	}
}

func TestOnlyTheLateStepOfAPeerCountsAsAway(t *testing.T) {
	for tag, isAway := range map[string]bool{naming.HoldStep + "peer": true, naming.HoldLast + "peer": false, naming.HoldStep + "other": false} {
		in := input{self: "self", peers: []string{"peer"}, tags: map[string][]string{"a": {tag}}, late: map[release]bool{{tag, "a"}: true}}
		if held, away := in.judgeHolds(version(1, "a", 1), false, &verdict{}); (len(away) > 0) != isAway || (len(held) > 0) == isAway {
			t.Errorf("%s: held for %v, and away are %v", tag, held, away)
		}
	}
}
