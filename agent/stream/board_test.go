package stream

import (
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"tarn/zfs"
)

func head(replica string, guid int, asOf time.Time, dirty int64, peers ...string) Head {
	return Head{Share: "s", Replica: replica, Epoch: 1, GUID: zfs.GUID(guid), AsOf: asOf, Dirty: dirty, Peers: peers}
}

func TestBoardTellsOnlyWhatChanged(t *testing.T) {
	b, now := NewBoard(), time.Now()
	b.Publish(head("r1", 1, now, 0, "p"), head("r2", 2, now.Add(-time.Minute), 0, "p"), head("r3", 3, now, 5, "p"), head("other", 4, now, 0, "q"))
	first, news, _ := b.answer("p", headsBody{}, now)
	if !news || !first.Full || len(first.Heads) != 3 {
		t.Fatalf("first answer %+v", first)
	}
	req := headsBody{Boot: first.Boot, Since: first.Generation}
	quiet, news, changed := b.answer("p", req, now)
	if news || quiet.Full {
		t.Fatalf("news without any: %+v", quiet)
	}
	// r1 is told by the common age; r2 is much older and r3 dirty: both by name.
	if len(quiet.Heads) != 2 || quiet.CommonAge != 0 {
		t.Errorf("quiet answer %+v", quiet)
	}
	b.Publish(head("r1", 1, now, 7, "p"))
	select {
	case <-changed:
		t.Error("dirty bytes woke the followers")
	default:
	}
	b.Publish(head("r1", 9, now, 0, "p"))
	<-changed
	a, news, _ := b.answer("p", req, now)
	if !news || a.Full {
		t.Errorf("after a new snapshot: %+v", a)
	}
	b.Withdraw("r2")
	a, _, _ = b.answer("p", headsBody{Boot: a.Boot, Since: a.Generation}, now)
	if !a.Full || len(a.Heads) != 2 {
		t.Errorf("after a loss: %+v", a)
	}
	if a, news, _ = b.answer("p", headsBody{Boot: a.Boot, Since: a.Generation}, now); a.Full || news {
		t.Errorf("a loss is told again and again: %+v", a)
	}
	if a, _, _ = NewBoard().answer("p", req, now); !a.Full {
		t.Error("another board answered in part")
	}
}

// TestAgesAreNeverTooSmall: whatever is left out of an answer, the common age is at
// least its own.
func TestAgesAreNeverTooSmall(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b, now := NewBoard(), time.Now()
		ages := map[string]time.Duration{}
		for _, r := range []string{"a", "b", "c", "d", "e"} {
			age := time.Duration(rapid.Int64Range(0, int64(10*time.Second)).Draw(t, "age"))
			ages[r] = age
			b.Publish(head(r, 1, now.Add(-age), rapid.Int64Range(-1, 1).Draw(t, "dirty"), "p"))
		}
		a, _, _ := b.answer("p", headsBody{}, now)
		a, _, _ = b.answer("p", headsBody{Boot: a.Boot, Since: a.Generation}, now)
		for _, h := range a.Heads {
			if time.Duration(h.Age) != ages[h.Replica] {
				t.Fatalf("%s told as %v", h.Replica, time.Duration(h.Age))
			}
			delete(ages, h.Replica)
		}
		for r, age := range ages {
			if age > time.Duration(a.CommonAge) {
				t.Fatalf("%s is %v old, told as %v", r, age, time.Duration(a.CommonAge))
			}
		}
	})
}

func TestFollowingKeepsWhatItKnew(t *testing.T) {
	now, h := time.Now(), &hostFeed{heads: map[string]*Seen{}}
	fo := &Following{feed: &Feed{}, host: h, replica: "r"}
	one := headsAnswer{CommonAge: -1, Heads: []wireHead{{Replica: "r", GUID: 1}}}
	if len(h.take(one, now)) != 1 {
		t.Error("a first snapshot is no news")
	}
	if len(h.take(one, now.Add(-time.Second))) != 0 {
		t.Error("the same snapshot is news")
	}
	if s, ok := fo.Seen(); !ok || !s.AsOf.Equal(now) {
		t.Errorf("went back to %v", s.AsOf)
	}
	h.take(headsAnswer{}, now.Add(time.Second))
	if s, _ := fo.Seen(); !s.AsOf.Equal(now.Add(time.Second)) {
		t.Errorf("common age was not taken: %v", s.AsOf)
	}
	h.take(headsAnswer{Full: true, CommonAge: -1}, now)
	if _, ok := fo.Seen(); ok {
		t.Error("a source that is gone is still believed")
	}
}

// crowd is a board with twice manyHeads, and a peer that has heard of them all.
type crowd struct {
	board *Board
	peer  *hostFeed
	req   headsBody
	now   time.Time
}

func newCrowd() *crowd {
	c := &crowd{board: NewBoard(), peer: &hostFeed{heads: map[string]*Seen{}}, now: time.Now()}
	for i := range 2 * manyHeads {
		c.board.Publish(head(strconv.Itoa(i), 1, c.now.Add(-time.Duration(i)*time.Second), 0, "p"))
	}
	c.poll()
	return c
}

func (c *crowd) poll() headsAnswer {
	a, _, _ := c.board.answer("p", c.req, c.now)
	c.peer.take(a, c.now)
	c.req = headsBody{Boot: a.Boot, Since: a.Generation}
	return a
}

func TestOneChangeAmongManyIsToldAlone(t *testing.T) {
	c := newCrowd()
	c.board.Withdraw("7")
	c.board.Publish(head("8", 2, c.now, 0, "p"))
	if a := c.poll(); len(a.Heads) != 1 || a.Heads[0].GUID != 2 {
		t.Errorf("%d heads are told", len(a.Heads))
	}
}

// Whatever is left for later, a peer knows each new snapshot at once, takes none for younger
// than it is, and knows everything after a rest.
func TestPeerOfManyHeadsIsNeverMisled(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c, last := newCrowd(), map[string]time.Time{}
		replica := rapid.Map(rapid.IntRange(0, 5), strconv.Itoa)
		check := func(t *rapid.T, rested bool) {
			for i := range 6 {
				id := strconv.Itoa(i)
				p, s := c.board.entries[id], c.peer.heads[id]
				if p != nil {
					last[id] = p.head.AsOf
				}
				if p != nil && (s == nil || s.GUID != p.head.GUID) || p == nil && rested && s != nil || s != nil && s.AsOf.After(last[id]) {
					t.Fatalf("%s: the board has %+v, last as of %s, the peer %+v", id, p, last[id], s)
				}
			}
		}
		check(t, true)
		t.Repeat(map[string]func(*rapid.T){
			"publish": func(t *rapid.T) {
				id := replica.Draw(t, "replica")
				last[id] = c.now
				c.board.Publish(head(id, rapid.IntRange(1, 3).Draw(t, "guid"), c.now, 0, "p"))
			},
			"withdraw": func(t *rapid.T) { c.board.Withdraw(replica.Draw(t, "replica")) },
			"wait": func(t *rapid.T) {
				c.now = c.now.Add(time.Duration(rapid.IntRange(1, 60).Draw(t, "ms")) * time.Millisecond)
			},
			"answer nobody": func(*rapid.T) { c.board.answer("p", c.req, c.now) },
			"poll":          func(t *rapid.T) { c.poll(); check(t, false) },
			"rest":          func(t *rapid.T) { c.now = c.now.Add(longestRest); c.poll(); check(t, true) },
		})
	})
}
