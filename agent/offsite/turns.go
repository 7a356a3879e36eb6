package offsite

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
)

// The copies of a group rest and wake as one. A turn begins with the heads that the source has at that time, which are
// of one round of snapshots. Each member pulls up to its own head among those, and no further. When all have arrived,
// the pool has a moment of the whole tree. A share without a group is a group of one, which needs no such goal.

// maxRepeats limits the turns that follow at once on one that has completed no moment.
const maxRepeats = 3

// Turns has the groups of a host's replicas that may be away, or that have tarn:one_instant. Safe for concurrent use.
type Turns struct {
	// Dir is the directory of the pools' locks.
	Dir string
	// ZoneFile has the time zone of the replicas' hours. Default: /etc/localtime.
	ZoneFile string
	// Size returns the number of a group's shares that are assigned to a pool.
	Size func(pool, groupID string) int
	// Assigned returns the host's assignments. Only groups with tarn:one_instant need it.
	Assigned func() []*tarnv1.Assignment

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
	// at is the time of the members' goals, or zero if one of them has none.
	at time.Time
	// moved means that a member has received something since the last moment.
	moved   bool
	repeats int
	// turn counts the turns.
	turn int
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
			ids[p.Assignment.GetReplicaId()] = !p.due && !p.busy && time.Now().Round(0).Sub(g.caughtUp).Abs() < pauseOf(p.Assignment)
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
	g := cmp.Or(t.groups[key], &group{groupKey: key, members: map[*Pace]bool{}})
	if id != "" {
		g.size = func() int { return t.Size(key.pool, id) }
	}
	t.groups[key], p.group, g.members[p] = g, g, true
	g.endRest()
}

// leave removes a replica from its group. The files of a member that has left may be in another one now.
func (t *Turns) leave(p *Pace) {
	g := p.group
	if delete(g.members, p); len(g.members) == 0 {
		delete(t.groups, g.groupKey)
	}
	p.group, p.goal, p.due = nil, 0, false
	g.tellFellows(p)
	g.endRest()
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

// begin starts a turn. repeated means that it does so because the last one has completed no moment.
func (g *group) begin(repeated bool) {
	if g.repeats++; !repeated {
		g.repeats = 0
	}
	if g.size == nil {
		return
	}
	heads := g.sourceHeads()
	g.turn++
	g.at = g.timeOf(heads)
	for p := range g.members {
		p.goal = heads[p].GUID
		p.due = p.goal != p.Head || p.goal == 0
		p.passed = false
	}
	g.wake(func(p *Pace) bool { return p.due })
}

// sourceHeads returns the heads that the source has announced. It reads them until no announcement came in between.
func (g *group) sourceHeads() (heads map[*Pace]stream.Seen) {
	for range maxRepeats {
		before := heads
		heads = map[*Pace]stream.Seen{}
		for p := range g.members {
			if seen, ok := p.Source(); ok {
				heads[p] = seen
			}
		}
		if before != nil && maps.EqualFunc(before, heads, func(a, b stream.Seen) bool { return a.GUID == b.GUID }) {
			break
		}
	}
	return heads
}

// timeOf returns the time of the newest of heads, or zero unless they are those of all members.
func (g *group) timeOf(heads map[*Pace]stream.Seen) (at time.Time) {
	if len(heads) < g.size() {
		return at
	}
	for _, seen := range heads {
		if seen.Created.After(at) {
			at = seen.Created
		}
	}
	return at
}

func (g *group) all(is func(*Pace) bool) bool {
	for p := range g.members {
		if !is(p) {
			return false
		}
	}
	return true
}

// completed returns, once, the time of a moment that all members have reached: that of the turn, or the present one.
func (g *group) completed() (at time.Time) {
	if g.size == nil || !g.moved {
		return at
	}
	if g.all(func(p *Pace) bool { return p.Head == p.goal }) {
		at = g.at
	}
	if at.IsZero() && g.all(func(p *Pace) bool { seen, ok := p.Source(); return ok && seen.GUID == p.Head }) {
		at = g.timeOf(g.sourceHeads())
		if !g.all(func(p *Pace) bool { seen, _ := p.Source(); return seen.GUID == p.Head }) { // it has gone on meanwhile
			return time.Time{}
		}
	}
	g.moved = at.IsZero()
	return at
}

// mayRepeat reports whether a turn has ended without a moment, so that another one need not wait for the pause.
func (g *group) mayRepeat() bool {
	return g.size != nil && g.moved && g.repeats < maxRepeats && g.all(func(p *Pace) bool { return !p.busy })
}
