package sysdisk

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestFaults(t *testing.T) {
	for want, fs := range map[string]unix.Statfs_t{
		"UNSPECIFIED":  {Blocks: 1 << 40, Bavail: 2 << 30},
		"LITTLE_SPACE": {Blocks: 8 << 30, Bavail: 500 << 20},
		"NO_SPACE":     {Blocks: 8 << 30, Bfree: 400 << 20},
		"FEW_INODES":   {Files: 1e6, Ffree: 5000},
		"NO_INODES":    {Files: 1e6},
		"READ_ONLY":    {Flags: unix.ST_RDONLY},
	} {
		if fs.Bsize = 1; faultOf(fs).String() != "DISK_FAULT_"+want {
			t.Errorf("got %s, want %s", faultOf(fs), want)
		}
	}
}
