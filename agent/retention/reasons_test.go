package retention

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const fullDay = 24 * time.Hour

// life is an active replica with one copy. Its policies keep every state up to an age, so that the true times
// alone say which states have to stay. time.Now is the true time.
type life struct {
	t      *rapid.T
	pruner *Pruner
	// offset is the error of the host's clock. With leads, the leader shares that clock.
	offset time.Duration
	leads  bool

	age, copyAge time.Duration
	formers      []*tarnv1.KeepRule
	versions     zfs.History
	taken        map[zfs.GUID]time.Time
	// reported are the snapshots that the copy has named recently.
	reported []zfs.GUID
}

func upTo(age time.Duration) []*tarnv1.KeepRule {
	return []*tarnv1.KeepRule{{UpTo: durationpb.New(age)}}
}

func (l *life) restart() {
	clocks := NewClocks()
	clocks.wall = func() time.Time { return time.Now().Add(l.offset) }
	l.pruner = New(Config{Recent: 1, Clocks: clocks})
}

func (l *life) hear() {
	answer := &tarnv1.ReportResponse{SentAt: timestamppb.Now(), PeerClockDiffers: new(l.offset != 0)}
	if l.leads {
		answer.SentAt = timestamppb.New(time.Now().Add(l.offset))
	}
	l.pruner.cfg.Clocks.Hear(answer)
}

// wait lets time pass, in which the agent reports.
func (l *life) wait(d time.Duration) {
	l.hear()
	time.Sleep(d)
}

func (l *life) write() {
	n, at := uint64(len(l.taken)+1), time.Now().Add(l.offset)
	l.versions = append(l.versions, zfs.Version{Kind: zfs.KindSnapshot, GUID: zfs.GUID(n), CreateTXG: n, Creation: at, Name: naming.Replication("share", 1, n, at)})
	l.taken[zfs.GUID(n)] = time.Now()
}

// promised returns the age up to which the policy and, with formers, those in their grace periods keep states.
func (l *life) promised(formers bool) time.Duration {
	age := l.age
	for _, r := range l.formers {
		if formers && time.Now().Before(r.GetUntil().AsTime()) {
			age = max(age, r.GetUpTo().AsDuration())
		}
	}
	return age
}

// run removes what retention removes, with a shortage if there is one, and checks the reason for each.
func (l *life) run(short *Shortage) {
	a := &tarnv1.Assignment{
		Keep:  &tarnv1.KeepPolicy{Rules: slices.Concat(l.formers, upTo(l.age))},
		Peers: []*tarnv1.Peer{{ReplicaId: "copy", HeadGuid: uint64(l.versions.Newest().GUID), Keep: &tarnv1.KeepPolicy{Rules: upTo(l.copyAge)}}},
	}
	v := l.pruner.inputFromAssignment(a, l.versions, nil, l.pruner.now(l.versions)).decide()
	if short != nil {
		v.destroy = short.shed(v.judged, short.copied(a, l.versions, time.Now().Add(l.offset)))
	}
	for _, gone := range v.destroy {
		replaced := time.Since(l.taken[gone.GUID+1])
		if replaced <= l.promised(short == nil || short.Rank == RankRecent) && (short == nil || !slices.Contains(l.reported, gone.GUID)) {
			l.t.Fatalf("state %d went %s after it was replaced, with a shortage of %v", gone.GUID, replaced, short)
		}
	}
	l.versions = slices.DeleteFunc(l.versions, func(x zfs.Version) bool { return slices.Contains(v.destroy, x) })
}

func (l *life) actions() map[string]func(*rapid.T) {
	spans := rapid.SampledFrom([]time.Duration{time.Second, 10 * time.Minute, 2 * time.Hour, 20 * time.Hour, 3 * fullDay})
	return map[string]func(*rapid.T){
		"write":   func(*rapid.T) { l.write(); time.Sleep(time.Second) },
		"wait":    func(t *rapid.T) { l.wait(spans.Draw(t, "for")) },
		"restart": func(*rapid.T) { l.restart() },
		"clock": func(t *rapid.T) {
			l.offset = rapid.SampledFrom([]time.Duration{0, 0, 365 * fullDay, 900 * fullDay, -25 * 365 * fullDay}).Draw(t, "offset")
		},
		"policy": func(t *rapid.T) {
			l.formers = append(l.formers, &tarnv1.KeepRule{UpTo: durationpb.New(l.age), Until: timestamppb.New(time.Now().Add(fullDay))})
			l.age = spans.Draw(t, "age")
		},
		"copy": func(t *rapid.T) {
			if l.reported, l.copyAge = nil, spans.Draw(t, "age"); rapid.Bool().Draw(t, "alive") {
				l.reported = l.versions.GUIDs()
			}
		},
		"shortage": func(t *rapid.T) {
			l.run(&Shortage{Rank: Rank(rapid.IntRange(0, int(RankAwaited)).Draw(t, "rank")), Reported: map[string][]zfs.GUID{"copy": l.reported}})
		},
		"": func(*rapid.T) { l.run(nil) },
	}
}

// TestNoStateGoesWithoutAReason changes policies, clocks, copies and free space at random.
func TestNoStateGoesWithoutAReason(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			time.Sleep(26 * 365 * fullDay) // so that a clock can be decades behind
			l := &life{t: t, age: 2 * fullDay, copyAge: 2 * fullDay, leads: rapid.Bool().Draw(t, "leads"), taken: map[zfs.GUID]time.Time{}}
			l.restart()
			for range 5 {
				l.write()
				l.wait(5 * time.Hour)
			}
			t.Repeat(l.actions())
		})
	})
}

// A host that is its own leader has nothing to compare with. It doubts a clock that has jumped for an hour, even
// if it has taken snapshots by that clock before the agent's start.
func TestWrongClockAtTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &life{taken: map[zfs.GUID]time.Time{}}
		for _, l.offset = range []time.Duration{0, 0, 0, 365 * fullDay, 365 * fullDay} {
			l.write()
			time.Sleep(time.Minute)
		}
		l.restart()
		going := func() int {
			a := &tarnv1.Assignment{Keep: &tarnv1.KeepPolicy{Rules: upTo(fullDay)}}
			return len(l.pruner.inputFromAssignment(a, l.versions, nil, l.pruner.now(l.versions)).decide().destroy)
		}
		answer := func() {
			own := timestamppb.New(time.Now().Add(l.offset))
			l.pruner.cfg.Clocks.Hear(&tarnv1.ReportResponse{SentAt: own, PeerClockDiffers: new(false)})
		}
		answer()
		early := going()
		if time.Sleep(doubtFor / 2); early+going() != 0 {
			t.Error("states go within the hour")
		}
		l.restart()
		going()
		if time.Sleep(2 * doubtFor); going() != 0 {
			t.Error("states go although no leader has answered")
		}
		if answer(); going() != 2 {
			t.Errorf("%d states go in the end", going())
		}
	})
}

func TestRedatedTimesNeverFall(t *testing.T) {
	at := func(hours ...int) (snaps zfs.History) {
		for i, h := range hours {
			snaps = append(snaps, zfs.Version{GUID: zfs.GUID(i + 1), Creation: day.Add(time.Duration(h) * time.Hour)})
		}
		return snaps
	}
	for _, c := range []struct{ have, want zfs.History }{
		{at(1, -9000, -8999, 5), at(1, 4, 5, 5)},
		{at(1, -9000), at(1, 10)},
		{at(1, 9000, 9001, 5), at(1, 5, 5, 5)},
	} {
		if got, _ := Redated(c.have, day.Add(10*time.Hour)); !slices.Equal(got, c.want) {
			t.Errorf("%v became %v, want %v", c.have, got, c.want)
		}
	}
}

func TestMisdatedStatesStayWithTheirWitness(t *testing.T) {
	past := day.AddDate(-25, 0, 0)
	snaps := taken(day.Add(time.Minute), past, past.Add(time.Hour), past.Add(2*time.Hour), day.Add(150*time.Minute))
	for i := range snaps {
		snaps[i].Name = naming.Replication("share", 1, uint64(i), snaps[i].Creation)
	}
	in := input{versions: snaps, policy: policy{rules: []keepRule{{fullDay, time.Hour}}}, now: day.Add(3 * time.Hour)}
	if gone := names(in.decide().destroy); len(gone) > 0 {
		t.Errorf("%v go", gone)
	}
	if gone := (Shortage{Rank: RankCopied}).shed(in.decide().judged, map[zfs.GUID]bool{snaps[0].GUID: true}); len(gone) > 0 {
		t.Errorf("%v is shed", gone)
	}
}

func TestSnapshotsFromBeforeAnAdoptionStay(t *testing.T) {
	r := newRig(t)
	r.snapshots("tarn.0", "tarn.1")
	_, before, _ := r.fs.Peek(testDataset)
	r.pruner.cfg.Earlier, r.a.KeepsEarlier = func() uint64 { return zfs.History(before).Newest().CreateTXG }, true
	r.snapshots("tarn.2", "tarn.3")
	if left := names(r.run().Left); !slices.Equal(left, []string{"tarn.0", "tarn.1", "tarn.3"}) {
		t.Errorf("%v are left", left)
	}
	r.a.KeepsEarlier, r.a.KeepsEarlierUntil = false, timestamppb.New(time.Now().Add(fullDay))
	if left := r.run().Left; len(left) != 3 || Expiring(nil, left, nil, time.Now()) != 2 {
		t.Errorf("in the grace period %v are left", names(left))
	}
}

func TestPreviewNamesACloneOnOneLine(t *testing.T) {
	why := refusalReason("cannot destroy 'a/fs@1': snapshot has dependent clones\nuse '-R' to destroy the following datasets:\na/c\na/d\n")
	if other := shorten(refusalReason("two\nlines").detail); why != (reason{whyClone, "a/c, a/d"}) || other != "two lines" {
		t.Errorf("%v, %q", why, other)
	}
}
