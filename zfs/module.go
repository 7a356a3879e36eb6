package zfs

import "os"

// moduleDir exists while the OpenZFS kernel module is loaded. /dev/zfs is no proof of that: it is
// created at boot for a module that is merely loadable.
const moduleDir = "/sys/module/zfs"

// KernelModule reports whether the OpenZFS kernel module is loaded, as opposed to zfs-fuse.
func KernelModule() bool {
	_, err := os.Stat(moduleDir)
	return err == nil
}
