package offsite

import (
	"cmp"
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// A replica that has caught up rests for a part of the time that its RPO and its hours leave.
	pullsPerRPO  = 8
	longestPause = 3 * time.Hour
	localPause   = 5 * time.Minute // the longest of a local copy, whose transfers cost no line
	// lockedPause is the time between two attempts while a pool is being ejected.
	lockedPause = 5 * time.Second
)

// Pace decides when one off-site replica pulls. During a catch-up it holds a shared lock, which LockPool waits for.
// It implements replicate.Pace.
type Pace struct {
	Dir, Pool string

	lock     *os.File
	caughtUp time.Time
}

func hoursOf(a *tarnv1.Assignment) extraspec.Hours {
	hours, _ := extraspec.ParseHours(a.GetOffsite().GetHours()) // the API has checked them
	return hours
}

// Open reports whether the replica's hours allow transfers now.
func (p *Pace) Open(a *tarnv1.Assignment) bool { return hoursOf(a).Contains(time.Now()) }

// Take returns how long the replica has to wait before it pulls. An urgent pull skips the pause, but not the hours.
func (p *Pace) Take(a *tarnv1.Assignment, urgent bool) time.Duration {
	pause := min((cmp.Or(a.GetOffsite().GetRpo().AsDuration(), extraspec.OffsiteRPO)-hoursOf(a).Gap())/pullsPerRPO, longestPause)
	if a.GetOffsite().GetLocal() {
		pause = min(pause, localPause)
	}
	switch left := pause - time.Now().Round(0).Sub(p.caughtUp).Abs(); { // the wall clock counts while the host sleeps
	case !p.Open(a):
		return time.Minute
	case p.lock != nil:
		return 0
	case left > 0 && !urgent:
		return left
	}
	var err error
	if p.lock, err = lockFile(p.Dir, p.Pool, syscall.LOCK_SH); errors.Is(err, syscall.EWOULDBLOCK) {
		return lockedPause
	}
	return 0 // a lock that cannot be made is no reason to fall behind
}

// Rest ends the replica's turn. With caughtUp its pause begins.
func (p *Pace) Rest(caughtUp bool) {
	if caughtUp {
		p.caughtUp = time.Now()
	}
	if p.lock != nil {
		_ = p.lock.Close() // it was not written
		p.lock = nil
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
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}
