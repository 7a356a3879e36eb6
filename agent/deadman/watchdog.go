package deadman

import (
	"fmt"
	"log/slog"
	"time"

	"tarn/agent/deadman/wire"
)

// dog is an open watchdog device. Opening the device arms it.
type dog interface {
	// Feed restarts the timeout.
	Feed() error
	// Release closes the device. It disarms it if calm is true, and otherwise leaves it running for
	// the next process that opens it.
	Release(calm bool) error
}

// openFunc opens a watchdog device and sets its timeout. It fails if the device chooses a longer one.
type openFunc func(wire.WatchdogConfig) (dog, error)

// watchdog is a Backstop that feeds a watchdog device as long as every lease has more time left than
// the device's timeout. If the dead-man stops, dies or cannot fence, the host is therefore reset
// before the first lease ends. The device is armed only while a lease is held.
type watchdog struct {
	config wire.WatchdogConfig
	open   openFunc
	logger *slog.Logger
	dog    dog // nil while the device is not armed
	// stray is the time until which the device may still be running for a predecessor. It is set when
	// this process did not open the device because it was too late to feed it.
	stray time.Duration
}

func newWatchdog(config wire.WatchdogConfig, open openFunc, logger *slog.Logger) *watchdog {
	return &watchdog{config: config, open: open, logger: logger}
}

// feedings is the number of times that the device is fed per timeout.
const feedings = 5

// Guard implements Backstop.
func (w *watchdog) Guard(now, first, _ time.Duration, armed bool) (time.Duration, error) {
	if !armed {
		if err := w.openStray(now); err != nil {
			return w.config.Timeout / feedings, err
		}
		w.release(true)
		return 0, w.check()
	}
	// Stop feeding in time for the device to fire before the first lease ends.
	if now+w.config.Timeout > first {
		if w.dog == nil {
			w.stray = now + w.config.Timeout
		}
		return w.config.Timeout / feedings, nil
	}
	if w.dog == nil {
		d, err := w.open(w.config)
		if err != nil {
			return w.config.Timeout / feedings, fmt.Errorf("arm watchdog: %w", err)
		}
		w.logger.Info("watchdog armed", "device", w.config.Device, "timeout", w.config.Timeout)
		w.dog, w.stray = d, 0
	}
	if err := w.dog.Feed(); err != nil {
		return w.config.Timeout / feedings, fmt.Errorf("feed watchdog: %w", err)
	}
	return w.config.Timeout / feedings, nil
}

// openStray opens a device that a predecessor may have left running, so that the caller can disarm it.
// That is safe once all deadlines that this process received are fenced. A dead-man that received none
// leaves the device alone, because it does not know which targets had to be fenced.
func (w *watchdog) openStray(now time.Duration) error {
	if w.dog != nil || now >= w.stray {
		return nil
	}
	d, err := w.open(w.config)
	if err != nil {
		return fmt.Errorf("call off the watchdog of an earlier dead-man: %w", err)
	}
	w.dog, w.stray = d, 0
	return nil
}

// Lead implements Backstop.
func (w *watchdog) Lead() time.Duration { return w.config.Timeout }

// Leave implements Backstop. If leases remain, the device keeps running: either a successor opens it
// within the timeout, or it resets the host.
func (w *watchdog) Leave(clean bool) { w.release(clean) }

func (w *watchdog) release(calm bool) {
	if w.dog == nil {
		return
	}
	if err := w.dog.Release(calm); err != nil {
		w.logger.Error("watchdog was not disarmed", "device", w.config.Device, "err", err)
	}
	w.dog = nil
}

// check returns an error if the device is unusable, as far as can be seen without arming it.
func (w *watchdog) check() error { return checkDog(w.config) }
