package controlplane

import (
	"time"

	"golang.org/x/sys/unix"
)

// suspendedTime returns how long the system has been suspended since boot: CLOCK_BOOTTIME minus
// CLOCK_MONOTONIC. It reads them in that order, so that a delay between the two reads makes the result
// too small and is never mistaken for a suspension.
func suspendedTime() time.Duration {
	var boot, mono unix.Timespec
	if unix.ClockGettime(unix.CLOCK_BOOTTIME, &boot) != nil || unix.ClockGettime(unix.CLOCK_MONOTONIC, &mono) != nil {
		return 0 // Cannot happen. A jump of the wall clock would still reveal a suspension.
	}
	return time.Duration(boot.Nano() - mono.Nano())
}
