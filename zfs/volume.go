package zfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// VolumeDevice returns the link to the device of a volume. udev makes it, and writes a plus for each space.
func VolumeDevice(volume string) string { return "/dev/zvol/" + strings.ReplaceAll(volume, " ", "+") }

// FlushVolume hands ZFS the writes that the kernel has buffered for a volume's device and its partitions. Until then
// they are in no snapshot, and do not count as written. A volume without a device has none. It requires root.
func FlushVolume(volume string) (err error) {
	partitions, _ := filepath.Glob(VolumeDevice(volume) + "-part[0-9]*") // the name of a dataset has no character of a pattern
	for _, name := range append(partitions, VolumeDevice(volume)) {
		device, failed := os.Open(name)
		if failed == nil {
			failed = errors.Join(device.Sync(), device.Close())
		}
		if !errors.Is(failed, fs.ErrNotExist) && !errors.Is(failed, syscall.ENXIO) {
			err = errors.Join(err, failed)
		}
	}
	return err
}
