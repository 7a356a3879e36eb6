package zfs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// TestBusyMachineIsNoBusyDataset: a command that waits long for its turn has tried once.
func TestBusyMachineIsNoBusyDataset(t *testing.T) {
	busy := &Error{Op: "rename", Object: "a/x", Class: ErrBusy}
	for _, c := range []struct {
		takes time.Duration
		free  int // from which try on
		want  error
	}{{2 * settleTime, 3, nil}, {0, 20, nil}, {0, 1000, ErrBusy}, {2 * settleTime, 1000, ErrBusy}} {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			err := untilSettled(t.Context(), settleTime, func() error {
				time.Sleep(c.takes)
				if tries++; tries < c.free {
					return busy
				}
				return nil
			})
			if !errors.Is(err, c.want) {
				t.Errorf("%v a try, free at the %dth: %v after %d", c.takes, c.free, err, tries)
			}
		})
	}
}
