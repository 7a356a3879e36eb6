package retention

import (
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func drawGrid(t *rapid.T, label string) *tarnv1.KeepPolicy {
	intervals := rapid.SampledFrom([]time.Duration{0, 10 * time.Minute, time.Hour, 90 * time.Minute, 4 * time.Hour})
	keep := &tarnv1.KeepPolicy{}
	for _, age := range []time.Duration{6 * time.Hour, fullDay} {
		keep.Rules = append(keep.Rules, &tarnv1.KeepRule{UpTo: durationpb.New(age), Every: durationpb.New(intervals.Draw(t, label))})
	}
	return keep
}

func drawHistory(t *rapid.T) (all zfs.History) {
	at := day
	for i, minutes := range rapid.SliceOfN(rapid.IntRange(1, 120), 2, 30).Draw(t, "gaps") {
		n := uint64(i + 1)
		at = at.Add(time.Duration(minutes) * time.Minute)
		all = append(all, zfs.Version{Kind: zfs.KindSnapshot, GUID: zfs.GUID(n), CreateTXG: n, Creation: at, Name: naming.Replication("share", 1, n, at)})
	}
	return all
}

// The copy still has all snapshots, and has reported them. The owner sheds until it finds no more.
func TestShedStatesOutlastTheCopysPruning(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all, own := drawHistory(t), drawGrid(t, "own")
		theirs, now := own, all.Newest().Creation.Add(time.Minute)
		if rapid.Bool().Draw(t, "differs") {
			theirs = drawGrid(t, "theirs")
		}
		a := &tarnv1.Assignment{Keep: own, Peers: []*tarnv1.Peer{{ReplicaId: "copy", Keep: theirs}}}
		short, left := Shortage{Reported: map[string][]zfs.GUID{"copy": all.GUIDs()}}, slices.Clone(all)
		for range all {
			copied := short.copied(a, left, now)
			for guid := range copied {
				if !Kept(theirs, left, now, false)[guid] {
					t.Fatalf("state %d counts as copied, and the copy will remove it", guid)
				}
			}
			left = slices.DeleteFunc(left, func(v zfs.Version) bool { return copied[v.GUID] && v != all.Newest() })
		}
		onCopy := Kept(theirs, all, now, false)
		for guid := range Kept(own, all, now, false) {
			if _, stays := left.Find(guid); !stays && !onCopy[guid] {
				t.Fatalf("state %d is shed, and the copy does not keep it", guid)
			} else if stays && theirs == own && guid != all.Newest().GUID {
				t.Fatalf("state %d is not shed, and the copy has the same policy", guid)
			}
		}
	})
}

func TestSnapshotBeforeAJumpStaysIfTimesAreOutOfOrder(t *testing.T) {
	for name, c := range map[string]struct {
		hours []time.Duration
		want  []zfs.GUID
	}{
		"in order":            {[]time.Duration{0, 1, 100, 101}, nil},
		"ahead, and set back": {[]time.Duration{0, 1, 100, 101, 2, 3}, []zfs.GUID{1, 3}},
	} {
		var judged []judgement
		for i, hours := range c.hours {
			judged = append(judged, judgement{of: zfs.Version{GUID: zfs.GUID(i), Creation: day.Add(hours * time.Hour)}})
		}
		if got := slices.Sorted(maps.Keys(beforeJumps(judged))); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestOnlyAKeptStateMayBeKeptAlone(t *testing.T) {
	hourly := policy{rules: []keepRule{{upTo: fullDay, every: time.Hour}}}
	all := taken(day.Add(10*time.Minute), day.Add(20*time.Minute), day.Add(70*time.Minute))
	if alone := hourly.mayKeepAlone(policy{}, all, day.Add(2*time.Hour)); alone[all[0].GUID] || !alone[all[1].GUID] {
		t.Errorf("they are %v", alone)
	}
}

func TestHowMuchARankSheds(t *testing.T) {
	for name, c := range map[string]struct {
		rank    Rank
		reasons []reason
		shed    int
	}{
		"all recent ones":                  {RankRecent, []reason{{kind: whyRecent}}, 8},
		"a quarter of a former policy":     {RankFormer, []reason{{kind: whyFormer}}, 2},
		"a former policy not at first":     {RankRecent, []reason{{kind: whyFormer}}, 0},
		"none that retention itself drops": {RankRecent, nil, 0},
	} {
		judged := slices.Repeat([]judgement{{of: version(1, "tarn.s.1.1", 0), reasons: c.reasons}}, 8)
		if got := (Shortage{Rank: c.rank}).shed(judged, nil); len(got) != c.shed {
			t.Errorf("%s: %d of 8 are shed, want %d", name, len(got), c.shed)
		}
	}
}

func TestBookmarkIsNoSuccessorOfAStateThatIsKeptAlone(t *testing.T) {
	hourly := policy{rules: []keepRule{{upTo: fullDay, every: time.Hour}}}
	all := taken(day.Add(10*time.Minute), day.Add(20*time.Minute), day.Add(70*time.Minute))
	all[1].Kind = zfs.KindBookmark
	if alone := hourly.mayKeepAlone(policy{}, all, day.Add(2*time.Hour)); !alone[all[0].GUID] || alone[all[1].GUID] {
		t.Errorf("they are %v", alone)
	}
}
