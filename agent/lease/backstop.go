package lease

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"tarn/internal/durable"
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

// Backing selects the backstop of a host's dead-man. At most one of its fields is set.
type Backing struct {
	Watchdog *WatchdogConfig `json:"watchdog,omitempty"`
	Filter   *FilterConfig   `json:"filter,omitempty"`
}

// backingFile is the file in the agent's directory that holds the Backing. It is a file because the
// dead-man may also be started by a later agent, or by hand.
const backingFile = "backing.json"

// Configure writes b to the agent's directory dir. It takes effect when the next dead-man starts.
func Configure(dir string, b Backing) error {
	data, err := json.Marshal(b)
	if err != nil {
		return fmt.Errorf("encode backing: %w", err)
	}
	if err := durable.Replace(filepath.Join(dir, backingFile), append(data, '\n')); err != nil {
		return fmt.Errorf("configure dead-man: %w", err)
	}
	return nil
}

// loadBackstop returns the backstop that is configured in dir, or nil if there is none. An unreadable
// configuration yields a brokenBackstop, so that the dead-man still runs.
func loadBackstop(dir string, logger *slog.Logger) Backstop {
	data, err := os.ReadFile(filepath.Join(dir, backingFile))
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

func decodeBacking(data []byte, err error) (Backing, error) {
	if err != nil {
		return Backing{}, fmt.Errorf("read backing: %w", err)
	}
	var b Backing
	if err := json.Unmarshal(data, &b); err != nil {
		return Backing{}, fmt.Errorf("decode backing: %w", err)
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
