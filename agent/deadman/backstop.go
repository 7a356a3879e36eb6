package deadman

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"tarn/agent/deadman/wire"
)

// Backstop cuts off clients when the dead-man process itself is stopped or dead. It is given the
// deadlines of the leases, and the kernel or the hardware enforces them.
type Backstop interface {
	// Guard passes the current time and the earliest (first) and latest (last) lease deadlines to the
	// backstop; armed is false if there are no deadlines. The caller calls it after every change and
	// again after the returned pause; a pause of 0 means only after the next change. It must not
	// block. An error means that the backstop is not working and must not be relied on; errNotYet
	// means that it is still being set up.
	Guard(now, first, last time.Duration, armed bool) (pause time.Duration, err error)
	// Lead returns how long before the earliest deadline the dead-man must have fenced to keep the
	// backstop from firing.
	Lead() time.Duration
	// Leave is called when the dead-man exits. If clean is true, nothing is armed and the backstop is
	// switched off; otherwise it is left to expire.
	Leave(clean bool)
}

// errNotYet means that the backstop is still being set up, which is not a failure.
var errNotYet = errors.New("is being set")

// loadBackstop returns the backstop that is configured in dir, or nil if there is none. An unreadable
// configuration yields a brokenBackstop, so that the dead-man still runs.
func loadBackstop(dir string, logger *slog.Logger) Backstop {
	data, err := os.ReadFile(filepath.Join(dir, wire.BackingFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	b, err := decodeBacking(data, err)
	switch {
	case err != nil:
		return brokenBackstop{err}
	case b.Watchdog != nil:
		return newWatchdog(*b.Watchdog, openDog, logger)
	case b.Filter != nil:
		return newFilter(*b.Filter, logger)
	}
	return nil
}

func decodeBacking(data []byte, err error) (wire.Backing, error) {
	if err != nil {
		return wire.Backing{}, fmt.Errorf("read backing: %w", err)
	}
	var b wire.Backing
	if err := json.Unmarshal(data, &b); err != nil {
		return wire.Backing{}, fmt.Errorf("decode backing: %w", err)
	}
	if b.Watchdog != nil {
		err = b.Watchdog.Validate()
	}
	if b.Filter != nil {
		err = errors.Join(err, b.Filter.Validate())
	}
	return b, err
}

// brokenBackstop is a Backstop whose Guard always fails with err.
type brokenBackstop struct{ err error }

// Guard implements Backstop.
func (b brokenBackstop) Guard(_, _, _ time.Duration, _ bool) (time.Duration, error) { return 0, b.err }

// Lead implements Backstop.
func (brokenBackstop) Lead() time.Duration { return 0 }

// Leave implements Backstop.
func (brokenBackstop) Leave(bool) {}
