package offsite

import (
	"cmp"
	"log/slog"
	"maps"
	"sync"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// A turn begins with the heads that the source has at that time, which are of one instant. Each member of the copy pulls
// up to its own head among those, and keeps it. When all have arrived, that instant is the copy's. Meanwhile the fast
// members run ahead. Copies that may be away rest between their turns. A share without a group has no goals.

// maxRepeats limits the turns that follow at once on one that has completed no instant.
const maxRepeats = 3

// Turns has the groups of a host's replicas that take turns. Safe for concurrent use.
type Turns struct {
	// Dir is the directory of the pools' locks, and of the records of instants.
	Dir string
	// ZoneFile has the time zone of the replicas' hours. Default: /etc/localtime.
	ZoneFile string
	// Size returns the number of a group's shares that are assigned to a pool.
	Size func(pool, groupID string) int
	// Assigned returns the host's assignments.
	Assigned func() []*tarnv1.Assignment
	Logger   *slog.Logger

	mu     sync.Mutex
	groups map[groupKey]*group
}

type groupKey struct{ pool, id string }

// group is the copy of a group, or of a single share, on one pool.
type group struct {
	groupKey
	// size is nil for a single share.
	size     func() int
	members  map[*Pace]bool
	caughtUp time.Time
	// moved means that a member has received something since the last instant.
	moved   bool
	repeats int
	// turn counts the turns. behind has the members that lack their goals, and ended means that the turn was judged.
	turn   int
	behind map[*Pace]bool
	ended  bool
	// mixed means that the goals are of different times, although none is apart.
	mixed bool
	// stale means that another turn would have other goals or members.
	stale bool
	// instant is the last one. saving means that the next one is being recorded in file.
	instant instant
	file    string
	saving  bool
	// missingSince is when the source began to announce only some members, or zero.
	missingSince time.Time
	// sealedBy is the forced promotion for which all members were sealed.
	sealedBy string
}

// goal is a head of the source. It is zero if the source has announced none.
type goal struct {
	state
	created int64 // in seconds since 1970
	// apart and final are those of stream.Seen.
	apart, final bool
}

// Pace returns the pace for a new worker on a pool.
func (t *Turns) Pace(pool string) *Pace { return &Pace{turns: t, pool: pool} }

// Resting returns the ids of the replicas that have had their turn, and wait for the next one.
func (t *Turns) Resting() map[string]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := map[string]bool{}
	for _, g := range t.groups {
		for p := range g.members {
			ids[p.id()] = !p.due && !p.busy && g.restLeft(p.Assignment) > 0
		}
	}
	return ids
}

// join adds a replica to its group, and ends the group's rest: its pool may have been away.
func (t *Turns) join(p *Pace) {
	id := p.Assignment.GetGroupId()
	key := groupKey{p.pool, cmp.Or(id, p.Assignment.GetReplicaId())}
	if t.groups == nil {
		t.groups = map[groupKey]*group{}
	}
	g := t.groups[key]
	if g == nil {
		g = &group{groupKey: key, members: map[*Pace]bool{}, ended: true, turn: 1}
	}
	if id != "" && g.size == nil {
		g.size, g.file = func() int { return t.Size(key.pool, id) }, t.file(p.Assignment)
		g.instant = t.load(g.file)
	}
	t.groups[key], p.group, g.members[p], g.stale = g, g, true, true
	p.filling, p.forgotten = g.instant[p.id()].GUID == 0, false
	g.endRest()
}

// leave removes a replica from its group. The files of a member that has left may be in another one now.
func (t *Turns) leave(p *Pace) {
	g := p.group
	if delete(g.members, p); len(g.members) == 0 {
		delete(t.groups, g.groupKey)
	}
	delete(g.behind, p)
	p.group, p.goal, p.due, p.underWay, p.reached = nil, goal{}, false, false, 0
	p.pulledIn, p.finishedIn, p.Sealed = 0, 0, false
	g.stale, g.ended = true, true
	for other := range g.members { // any one can begin the next turn
		other.Wake()
		break
	}
	g.endRest()
}

// restLeft returns how long the group still rests, by the wall clock, which counts while the host sleeps.
func (g *group) restLeft(a *tarnv1.Assignment) time.Duration {
	return pauseOf(a) - time.Now().Round(0).Sub(g.caughtUp).Abs()
}

func (g *group) endRest() {
	if !g.caughtUp.IsZero() {
		g.caughtUp = time.Time{}
		g.wake(func(*Pace) bool { return true })
	}
}

func (g *group) wake(which func(*Pace) bool) {
	for p := range g.members {
		if which(p) {
			p.Wake()
		}
	}
}

// note takes in where a member stands.
func (g *group) note(p *Pace) {
	p.due = p.due && p.finishedIn != g.turn
	if p.has(p.goal.GUID) {
		delete(g.behind, p)
		p.due = false
	} else if p.goal.GUID != 0 && !g.behind[p] { // it has lost the snapshot
		g.behind[p], g.stale = true, true
	}
	g.stale = g.stale || p.announced() != p.goal
}

// isOpen reports whether members still work on a turn that can end in an instant.
func (g *group) isOpen() bool {
	if g.ended || g.mixed {
		return false
	}
	for p := range g.behind {
		if p.counts() && p.due && !p.passed {
			return g.all(func(p *Pace) bool { return !p.goal.apart || !p.counts() })
		}
	}
	return false
}

// hasArrived reports whether all members that count have the goals that the source has announced.
func (g *group) hasArrived() bool {
	for p := range g.behind {
		if p.counts() {
			return false
		}
	}
	return true
}

// wantsTurn reports whether a turn begins although no member asks for a pull.
func (g *group) wantsTurn() bool {
	if !g.stale || g.isOpen() {
		return false
	}
	return !g.rests() || g.mayRepeat() || g.all(func(p *Pace) bool { return p.Head == p.announced().GUID })
}

func (g *group) rests() bool {
	for p := range g.members { // all have the same pause
		return g.restLeft(p.Assignment) > 0
	}
	return false
}

// begin starts a turn. repeated means that it does so because the last one has completed no instant.
func (g *group) begin(repeated bool) {
	if g.repeats++; !repeated {
		g.repeats = 0
	}
	if g.size == nil {
		return
	}
	goals, missed := g.sourceHeads(), g.behind
	g.mixed = isMixed(goals)
	g.turn, g.behind, g.ended, g.stale = g.turn+1, map[*Pace]bool{}, false, false
	for p := range g.members {
		p.late = p.late || missed[p] && !p.due
		p.goal, p.passed = goals[p], false
		if p.due = !p.has(p.goal.GUID); p.due && p.goal.GUID != 0 {
			g.behind[p] = true
			p.Wake()
		}
	}
}

// isMixed reports whether only some members have stopped. Their final snapshots are later than the heads of the others.
func isMixed(goals map[*Pace]goal) bool {
	isFinal := map[bool]bool{}
	for _, g := range goals {
		if g.GUID != 0 {
			isFinal[g.final] = true
		}
	}
	return len(isFinal) > 1
}

// sourceHeads returns the heads that the source has announced. It reads them until no announcement came in between, and
// returns none if that takes too long.
func (g *group) sourceHeads() map[*Pace]goal {
	var before map[*Pace]goal
	for range maxRepeats + 1 {
		heads := map[*Pace]goal{}
		for p := range g.members {
			heads[p] = p.announced()
		}
		if maps.Equal(before, heads) {
			return heads
		}
		before = heads
	}
	return nil
}

func (g *group) all(is func(*Pace) bool) bool {
	for p := range g.members {
		if !is(p) {
			return false
		}
	}
	return true
}

// mayRepeat reports whether a turn has ended without an instant, so that another one need not wait for the pause.
func (g *group) mayRepeat() bool {
	return g.size != nil && g.moved && g.repeats < maxRepeats && g.all(func(p *Pace) bool { return !p.busy })
}
