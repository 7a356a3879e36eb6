package offsite

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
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

// Pace decides when one replica that may be away pulls. During a catch-up it holds a shared lock, which LockPool waits
// for. It implements replicate.Pace.
type Pace struct {
	turns *Turns
	pool  string
	lock  *os.File

	// Turns.mu guards the other fields.
	replicate.Standing
	group *group // nil unless the replica takes turns
	// goal is the snapshot up to which the replica pulls in its group's turn; 0 for the newest.
	goal zfs.GUID
	// due means that it has yet to finish the turn, and busy that it is working on that.
	due, busy bool
	// passed means that it cannot work on the turn now, as after a failure. seenTurn is the last turn that it was free to take.
	passed   bool
	seenTurn int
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
func (p *Pace) Stand(now replicate.Standing) time.Time {
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	moved := p.Head != now.Head
	news := p.group == nil || moved || p.Sealed != now.Sealed || len(p.Rounds) != len(now.Rounds) || p.Assignment.GetOpId() != now.Assignment.GetOpId()
	if p.Standing = now; p.group == nil {
		p.turns.join(p)
	}
	if p.seenTurn = p.group.turn; news {
		p.group.tellFellows(p)
	}
	p.group.moved = p.group.moved || moved
	return p.group.completed()
}

// Take implements replicate.Pace. An urgent pull skips the pause, but not the hours.
func (p *Pace) Take(a *tarnv1.Assignment, urgent bool) (time.Duration, zfs.GUID) {
	if !p.Open(a) {
		return time.Minute, 0
	}
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	left := pauseOf(a) - time.Now().Round(0).Sub(p.group.caughtUp).Abs() // the wall clock counts while the host sleeps
	if !p.due && left > 0 && !urgent && !p.group.mayRepeat() {
		return left, 0
	}
	if !p.due && p.waitsForFellows() {
		return time.Minute, 0
	}
	if p.lock == nil && a.GetOffsite() != nil {
		var err error
		if p.lock, err = lockFile(p.turns.Dir, p.pool, syscall.LOCK_SH); errors.Is(err, syscall.EWOULDBLOCK) {
			return lockedPause, 0 // a lock that cannot be made is no reason to fall behind
		}
	}
	if !p.due {
		p.group.begin(left > 0 && !urgent)
	}
	if p.due, p.passed = true, false; p.waitsForFellows() {
		p.seenTurn = 0
		return time.Minute, 0
	}
	p.busy = true
	return 0, p.goal
}

// Finish implements replicate.Pace. With arrived the group's pause begins.
func (p *Pace) Finish(arrived bool) {
	p.turns.mu.Lock()
	defer p.turns.mu.Unlock()
	if p.due = false; arrived && p.group != nil {
		p.group.caughtUp = time.Now()
	}
	if p.group != nil {
		p.group.tellFellows(p)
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
		p.group.tellFellows(p)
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
