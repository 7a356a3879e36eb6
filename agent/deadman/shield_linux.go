package deadman

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// shield locks the process's memory and exempts it from the out-of-memory killer. Both need root. A
// failure only makes the dead-man less reliable under memory pressure.
func shield() error {
	err := spareFromOOM()
	if lock := unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE | unix.MCL_ONFAULT); lock != nil {
		err = errors.Join(err, fmt.Errorf("lock memory: %w", lock))
	}
	return err
}
