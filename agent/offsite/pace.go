package offsite

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"tarn/agent/replicate"
	"tarn/internal/extraspec"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// A replica that has caught up rests for a part of the time that its RPO and its hours leave.
	pullsPerRPO  = 8
	longestPause = 3 * time.Hour
	localPause   = 5 * time.Minute // the longest of a local copy, whose transfers cost no line
	// lockedPause is the time between two attempts while a pool is being ejected.
	lockedPause = 5 * time.Second
)

// Pace decides when one replica pulls. One that may be away holds a shared lock during a catch-up, which LockPool waits
// for. It implements replicate.Pace.
type Pace struct {
	turns *Turns
	pool  string
	lock  *os.File

	// Turns.mu guards the other fields.
	replicate.Standing
	group *group // nil unless the replica takes turns
	// goal is the source's head when the group's turn began.
	goal goal
	// due means that it has yet to finish the turn, busy that it pulls, and underWay that a further stream belongs to that.
	due, busy, underWay bool
	// passed means that it cannot work on the turn now, as after a failure.
	passed bool
	// seenTurn is the last turn that it was free to take, pulledIn the last for which it has pulled, and finishedIn the
	// last in which that has ended.
	seenTurn, pulledIn, finishedIn int
	// filling means that it is new or is sent anew, and has not caught up since.
	filling bool
	// late means that it has missed a goal since the last instant. It then does not run ahead.
	late bool
	// reached is replicate.Place.Reached.
	reached zfs.GUID
	// forgotten means that Forget has nothing more to do.
	forgotten bool
}

func hoursOf(a *tarnv1.Assignment) extraspec.Hours {
	hours, _ := extraspec.ParseHours(a.GetOffsite().GetHours()) // the API has checked them
	return hours
}

// pauseOf returns how long a replica rests after it has caught up.
func pauseOf(a *tarnv1.Assignment) time.Duration {
	if a.GetOffsite() == nil {
		return 0
	}
	pause := min((cmp.Or(a.GetOffsite().GetRpo().AsDuration(), extraspec.OffsiteRPO)-hoursOf(a).Gap())/pullsPerRPO, longestPause)
	if a.GetOffsite().GetLocal() {
		return min(pause, localPause)
	}
	return pause
}

// Open reports whether the replica's hours allow transfers now, by this host's clock and its present time zone.
func (p *Pace) Open(a *tarnv1.Assignment) bool {
	hours := hoursOf(a)
	return hours == extraspec.Hours{} || hours.Contains(time.Now().In(presentZone(cmp.Or(p.turns.ZoneFile, "/etc/localtime"))))
}

// presentZone returns the time zone that a file has now. time.Local is read only once, so it misses a new zone, and new
// rules for daylight saving time. As there, TZ in the environment comes first.
func presentZone(file string) *time.Location {
	if _, set := os.LookupEnv("TZ"); set {
		return time.Local
	}
	data, _ := os.ReadFile(file) // no data are no zone
	zone, err := time.LoadLocationFromTZData("Local", data)
	if err != nil {
		return time.Local
	}
	return zone
}

// Stand implements replicate.Pace.
func (p *Pace) Stand(now replicate.Standing) (place replicate.Place) {
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	moved, sealed := p.Head != now.Head, now.Sealed && !p.Sealed
	if p.Standing = now; p.group == nil {
		p.turns.join(p)
	}
	g := p.group
	if p.seenTurn = g.turn; g.size == nil {
		return place
	}
	g.moved = g.moved || moved
	g.note(p)
	place.Moment = p.turns.advance(g)
	if place.Unsettled = now.Assignment.GetSeal() && !p.turns.isSealed(g, now.Assignment.GetOpId()); sealed && !place.Unsettled {
		g.wake(func(other *Pace) bool { return other != p })
	}
	place.Instant = g.instant[p.id()].GUID
	place.Reached, place.Filling = cmp.Or(p.reached, place.Instant), !p.counts() || len(g.instant) > 0 && place.Instant == 0
	return place
}

func (p *Pace) id() string { return p.Assignment.GetReplicaId() }

func (p *Pace) has(snapshot zfs.GUID) bool {
	_, found := p.Versions.Find(snapshot)
	return found && snapshot != 0
}

// counts reports whether the next instant waits for the replica. The first one waits for all.
func (p *Pace) counts() bool { return !p.filling || len(p.group.instant) == 0 }

// Needed implements replicate.Pace.
func (p *Pace) Needed() (snapshots []zfs.GUID) {
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	if p.group == nil {
		return nil
	}
	return slices.DeleteFunc([]zfs.GUID{p.group.instant[p.id()].GUID, p.goal.GUID}, func(g zfs.GUID) bool { return g == 0 })
}

// Take implements replicate.Pace. An urgent pull skips the pause, but not the hours.
func (p *Pace) Take(a *tarnv1.Assignment, urgent bool) (time.Duration, zfs.GUID) {
	if !p.Open(a) {
		return time.Minute, 0
	}
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	g := p.group
	p.filling = p.filling || p.Head == 0
	left, mayGoOn := g.restLeft(a), p.due || p.underWay || urgent
	if left > 0 && !mayGoOn && !g.mayRepeat() {
		return left, 0
	}
	if !p.due && p.late && g.isOpen() {
		return time.Minute, 0
	}
	if p.lock == nil && a.GetOffsite() != nil {
		var err error
		if p.lock, err = lockFile(p.turns.Dir, p.pool, syscall.LOCK_SH); errors.Is(err, syscall.EWOULDBLOCK) {
			return lockedPause, 0 // a lock that cannot be made is no reason to fall behind
		}
	}
	if !p.due && !g.isOpen() && !g.saving {
		g.begin(left > 0 && !mayGoOn)
	}
	p.busy, p.underWay, p.passed = true, true, false
	if p.due {
		p.pulledIn, p.finishedIn = g.turn, 0
		return 0, p.goal.GUID
	}
	p.pulledIn = 0
	return 0, p.announced().GUID
}

// announced returns the source's present head as a goal, which is zero for a share without a group.
func (p *Pace) announced() goal {
	if seen, ok := p.Source(); ok && p.group.size != nil {
		return goal{state{seen.GUID, seen.Epoch}, seen.Created.Unix(), seen.Apart, seen.Final}
	}
	return goal{}
}

// Finish implements replicate.Pace. With arrived the group's pause begins.
func (p *Pace) Finish(arrived bool) {
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	g := p.group
	if p.underWay = false; g == nil {
		return
	}
	if arrived {
		g.caughtUp = time.Now()
	}
	p.finishedIn = p.pulledIn
	if p.filling {
		p.filling, g.stale = false, true
	}
}

// Rest implements replicate.Pace.
func (p *Pace) Rest() {
	if p.lock != nil {
		_ = p.lock.Close() // it was not written
		p.lock = nil
	}
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	if p.due && !p.passed && p.seenTurn == p.group.turn {
		p.passed = true
		p.Wake() // the next turn may begin now
	}
	if p.busy {
		if p.busy = false; p.group.mayRepeat() {
			p.group.wake(func(*Pace) bool { return true })
		}
	}
}

// Leave implements replicate.Pace.
func (p *Pace) Leave() {
	p.Rest()
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	if p.group != nil {
		p.turns.leave(p)
	}
}

func lockFile(dir, pool string, how int) (*os.File, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close() //nolint:errcheck // the file stays open
	f, err := root.OpenFile(pool+".lock", os.O_RDONLY|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	_ = f.Chmod(0o644) // root may have made it, under any umask
	if err := syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// PoolIsLocked reports whether LockPool has succeeded for a pool.
func PoolIsLocked(dir, pool string) bool {
	f, err := os.Open(filepath.Join(dir, pool+".lock"))
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// LockPool waits until no replica of a pool is catching up, and keeps all from starting until the file is closed.
// It calls waiting once if it has to wait.
func LockPool(ctx context.Context, dir, pool string, waiting func()) (*os.File, error) {
	for first := true; ; first = false {
		f, err := lockFile(dir, pool, syscall.LOCK_EX)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return f, err
		}
		if first {
			waiting()
		}
		if loop.Sleep(ctx, 100*time.Millisecond) != nil {
			return nil, ctx.Err()
		}
	}
}
