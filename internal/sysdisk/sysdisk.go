// Package sysdisk examines the file system on which a daemon keeps its state.
package sysdisk

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
)

// Look returns the trouble of the file system of dir, or nil if it has none or cannot be examined.
func Look(dir string) *tarnv1.DiskTrouble {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil || faultOf(fs) == tarnv1.DiskFault_DISK_FAULT_UNSPECIFIED {
		return nil
	}
	table, _ := mounts.Current() // the directory names the disk well enough
	at, _ := filepath.EvalSymlinks(dir)
	mount, found := table.At(at)
	for !found && at != filepath.Dir(at) {
		at = filepath.Dir(at)
		mount, found = table.At(at)
	}
	return &tarnv1.DiskTrouble{Fault: faultOf(fs), Directory: dir, Device: mount.Source}
}

// faultOf warns at a tenth, so that a small disk is not always low, but only of the last GiB or 10,000 inodes.
func faultOf(fs unix.Statfs_t) tarnv1.DiskFault {
	free, size := fs.Bavail*uint64(fs.Bsize), fs.Blocks*uint64(fs.Bsize)
	switch {
	case fs.Flags&unix.ST_RDONLY != 0:
		return tarnv1.DiskFault_DISK_FAULT_READ_ONLY
	case free < min(size/10, 1<<20):
		return tarnv1.DiskFault_DISK_FAULT_NO_SPACE
	case fs.Ffree < min(fs.Files/10, 32): // btrfs counts no inodes
		return tarnv1.DiskFault_DISK_FAULT_NO_INODES
	case free < min(size/10, 1<<30):
		return tarnv1.DiskFault_DISK_FAULT_LITTLE_SPACE
	case fs.Ffree < min(fs.Files/10, 10_000):
		return tarnv1.DiskFault_DISK_FAULT_FEW_INODES
	}
	return tarnv1.DiskFault_DISK_FAULT_UNSPECIFIED
}

// Unwritable reports whether writes fail already.
func Unwritable(t *tarnv1.DiskTrouble) bool {
	return t.GetFault() >= tarnv1.DiskFault_DISK_FAULT_NO_SPACE
}

// Runbook is the command that prints the remedy.
const Runbook = "tarn runbook full-system-disk"

// Text describes a trouble, without a full stop.
func Text(t *tarnv1.DiskTrouble) string {
	return fmt.Sprintf("the disk %s, which has %s, %s", t.GetDevice(), t.GetDirectory(), map[tarnv1.DiskFault]string{
		tarnv1.DiskFault_DISK_FAULT_LITTLE_SPACE: "is nearly full",
		tarnv1.DiskFault_DISK_FAULT_FEW_INODES:   "is nearly out of inodes",
		tarnv1.DiskFault_DISK_FAULT_NO_SPACE:     "is full",
		tarnv1.DiskFault_DISK_FAULT_NO_INODES:    "is out of inodes",
		tarnv1.DiskFault_DISK_FAULT_READ_ONLY:    "is read-only",
	}[t.GetFault()])
}
