package offsite

import (
	"cmp"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"tarn/agent/replicate"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// member is a replica whose snapshots have the number of their round as GUID, and as time in seconds.
type member struct {
	*Pace
	assignment   *tarnv1.Assignment
	head, source zfs.GUID
	versions     zfs.History
	base         replicate.Base
	apart, final bool
	place        replicate.Place
}

func newTurns(dir string, size int) *Turns {
	return &Turns{Dir: dir, Size: func(string, string) int { return size }, Logger: slog.New(slog.DiscardHandler)}
}

func (m *member) receive(snapshot zfs.GUID) {
	m.head, m.versions = snapshot, append(m.versions, zfs.Version{Kind: zfs.KindSnapshot, GUID: snapshot})
}

func newMember(turns *Turns, id, group string) *member {
	assignment := &tarnv1.Assignment{ReplicaId: id, GroupId: group, GroupReplicaId: "a", Offsite: &tarnv1.Offsite{}}
	return &member{Pace: turns.Pace("p"), assignment: assignment, source: 1}
}

func (m *member) stand() time.Time {
	source := func() (seen stream.Seen, _ bool) {
		seen.GUID, seen.Created, seen.Apart, seen.Final = m.source, time.Unix(int64(m.source), 0), m.apart, m.final
		return seen, true
	}
	m.place = m.Stand(replicate.Standing{Assignment: m.assignment, Head: m.head, Versions: m.versions, Base: m.base, Source: source, Wake: func() {}})
	return m.place.Moment
}

// work pulls once if the member is behind and may, and returns the moment that this completes.
func (m *member) work(urgent bool) time.Time {
	if at := m.stand(); m.head == m.source || !at.IsZero() {
		return at
	}
	wait, until := m.Take(m.assignment, urgent)
	if wait > 0 {
		return time.Time{}
	}
	m.receive(cmp.Or(until, m.source))
	m.Finish(true)
	defer m.Rest()
	return m.stand()
}

func TestPaceKeepsHoursPausesAndEjection(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m := newMember(&Turns{Dir: dir}, "r", "")
		m.assignment.Offsite.Hours = time.Now().Add(time.Hour).Format("15:04-") + time.Now().Add(9*time.Hour).Format("15:04")
		wait := func(urgent bool) time.Duration { d, _ := m.Take(m.assignment, urgent); return d }
		if m.stand(); wait(true) == 0 {
			t.Error("it pulls outside its hours")
		}
		if <-time.After(time.Hour); wait(false) != 0 {
			t.Fatal("it does not pull within its hours")
		}
		lock, err := LockPool(t.Context(), dir, "p", func() { m.Finish(true); m.Rest() })
		if err != nil || wait(false).Round(time.Minute) != time.Hour || wait(true) != lockedPause {
			t.Fatalf("it neither rests nor waits for the ejection: %v", err)
		}
		if lock.Close() != nil || wait(true) != 0 {
			t.Error("a resync waits")
		}
		m.Finish(true)
		m.Leave()
		if m.stand(); wait(false) != 0 {
			t.Error("an import does not end the rest")
		}
		m.Leave()
	})
}

func TestEachMomentIsARoundThatAllMembersHave(t *testing.T) {
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		turns := newTurns(dir, 3)
		turns.forget(filepath.Join(dir, "instant.a.json"))
		all := []*member{newMember(turns, "a", "g"), newMember(turns, "b", "g"), newMember(turns, "c", "g")}
		rounds, has := map[int64][3]zfs.GUID{1: {1, 1, 1}}, map[[2]zfs.GUID]bool{}
		var last int64
		work := func(i int, urgent bool) {
			at := all[i].work(urgent)
			if has[[2]zfs.GUID{zfs.GUID(i), all[i].head}] = true; at.IsZero() {
				return
			}
			last = at.Unix()
			for j, state := range rounds[last] {
				if !has[[2]zfs.GUID{zfs.GUID(j), state}] {
					t.Fatalf("moment %d is marked, and member %d lacks its state %d", last, j, state)
				}
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"pull": func(t *rapid.T) { work(rapid.IntRange(0, 2).Draw(t, "member"), rapid.Bool().Draw(t, "urgent")) },
			"round": func(t *rapid.T) {
				n, changed := int64(len(rounds)+1), rapid.IntRange(1, 7).Draw(t, "changed")
				for i, m := range all {
					if changed&(1<<i) != 0 {
						m.source = zfs.GUID(n)
					}
				}
				rounds[n] = [3]zfs.GUID{all[0].source, all[1].source, all[2].source}
			},
		})
		for i := range 9 {
			work(i%3, true)
		}
		if last != int64(len(rounds)) {
			t.Fatalf("the copy has caught up with round %d, and its moment is %d", len(rounds), last)
		}
	})
}

func TestGroupRestsAsOne(t *testing.T) {
	turns := newTurns(t.TempDir(), 2)
	a, b := newMember(turns, "a", "g"), newMember(turns, "b", "g")
	a.stand()
	b.stand()
	a.work(false)
	b.work(false)
	a.source = 2
	a.work(true)
	a.source, b.source = 3, 3
	if b.work(false); b.head != 1 {
		t.Error("one member pulls while the other rests")
	}
	if a.work(true); b.work(false).Unix() != 3 {
		t.Error("one member's turn does not wake the other")
	}
}
