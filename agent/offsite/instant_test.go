package offsite

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/replicate"
	"tarn/zfs"
)

// tree is an ordinary copy.
type tree struct {
	t       *testing.T
	dir     string
	turns   *Turns
	members []*member
}

// newTree returns a copy with the members a and b, at the instant of round 1.
func newTree(t *testing.T) (r *tree, a, b *member) {
	r = &tree{t: t, dir: t.TempDir()}
	r.turns = newTurns(r.dir, 0)
	a, b = r.add("a"), r.add("b")
	a.work(false)
	b.work(false)
	r.want(1, 1)
	return r, a, b
}

func (r *tree) add(id string) *member {
	m := newMember(r.turns, id, "g")
	m.assignment.Offsite, m.assignment.OneInstant, m.assignment.IdleInstants = nil, true, true
	r.members = append(r.members, m)
	r.turns.Size = func(string, string) int { return len(r.members) }
	m.stand()
	return m
}

func (r *tree) restart() {
	r.turns = newTurns(r.dir, len(r.members))
	for _, m := range r.members {
		m.Pace = r.turns.Pace("p")
	}
}

func (r *tree) want(instant ...zfs.GUID) {
	r.t.Helper()
	var got []zfs.GUID
	for range 2 { // the last member may move the instant
		got = nil
		for _, m := range r.members {
			m.stand()
			got = append(got, m.place.Instant)
		}
	}
	if !slices.Equal(got, instant) {
		r.t.Fatalf("the instant is %v, want %v", got, instant)
	}
}

func TestIdleMemberIsInEachInstant(t *testing.T) {
	r, a, _ := newTree(t)
	a.source = 2
	a.work(false)
	r.want(2, 1)
}

func TestFastMemberRunsAheadAndKeepsItsGoal(t *testing.T) {
	r, a, b := newTree(t)
	a.source, b.source = 2, 2
	b.stand()
	_, goal := b.Take(b.assignment, false)
	for ; a.source < 5; a.source++ {
		a.work(false)
	}
	if r.want(1, 1); a.head != 4 || !slices.Equal(a.Needed(), []zfs.GUID{1, 2}) {
		t.Fatalf("the fast member is at %d, and keeps %v", a.head, a.Needed())
	}
	b.receive(goal)
	b.Finish(true)
	r.want(2, 2)
}

func TestMemberThatHasMissedItsGoalWaitsForTheNextInstant(t *testing.T) {
	r, a, b := newTree(t)
	a.source, b.source = 2, 2
	a.stand()
	a.Take(a.assignment, false)
	b.work(false)
	a.source, b.source = 3, 3
	a.receive(3) // the source had pruned its goal
	a.Finish(true)
	a.stand()
	a.source = 4
	if a.work(false); a.head != 3 {
		t.Error("it runs ahead again")
	}
	b.work(false)
	r.want(3, 3)
}

func TestInstantOutlastsARestart(t *testing.T) {
	r, a, b := newTree(t)
	a.source, b.source = 2, 2
	a.work(false)
	r.restart()
	r.want(1, 1)
	a.Forget(a.assignment)
	r.restart()
	r.want(0, 0)
}

func TestHeadsThatAreApartAreNoInstant(t *testing.T) {
	r, a, _ := newTree(t)
	a.source, a.apart = 2, true
	a.work(false)
	r.want(1, 1)
	a.apart = false
	r.want(2, 1)
}

func TestFinalSnapshotsAreAnInstantWhenAllHaveStopped(t *testing.T) {
	r, a, b := newTree(t)
	a.source, a.final = 2, true
	a.work(false)
	r.want(1, 1)
	b.final = true
	r.want(2, 1)
}

func TestMemberThatTheSourceLacksHoldsTheInstantBackForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, b := newTree(t)
		a.source, b.source = 2, 0
		a.work(false)
		r.want(1, 1)
		<-time.After(2 * missingPatience) // the clock of the bubble
		a.source = 3
		a.work(false)
		r.want(3, 0)
	})
}

func TestOnlyWholeRoundsOfAnOlderSourceAreInstants(t *testing.T) {
	r, a, b := newTree(t)
	a.assignment.IdleInstants, b.assignment.IdleInstants = false, false
	a.source = 2
	a.work(false)
	r.want(1, 1)
}

func TestInstantsGoOnWithoutANewMember(t *testing.T) {
	r, a, _ := newTree(t)
	c := r.add("c")
	c.Take(c.assignment, false)
	a.source = 2
	if moment := a.work(false); !moment.IsZero() {
		t.Error("a recovery would take that for the whole tree")
	}
	if r.want(2, 1, 0); !c.place.Filling {
		t.Error("it is not said to be filling")
	}
	c.work(false)
	r.want(2, 1, 1)
}

func TestBasesOfAPromotionAreAnInstant(t *testing.T) {
	r, a, b := newTree(t)
	a.source, b.source = 9, 9
	a.receive(2)
	a.base, b.base = replicate.Base{GUID: 2, Epoch: 2, At: time.Unix(7, 0)}, replicate.Base{GUID: 3, Epoch: 2, At: time.Unix(7, 0)}
	r.want(1, 1)
	b.receive(3)
	r.want(2, 3)
}
