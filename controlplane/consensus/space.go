package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// checkSpace temporarily writes startSpace bytes to spaceFile.
const (
	spaceFile  = "space"
	startSpace = 1 << 20
)

// logReserve is the space that is allocated beyond the next size of the log's file, so that it can grow on a full disk.
// bbolt doubles the file, by at most logStep.
const logReserve, logStep = 8 << 20, 16 << 20

// reserveRoom allocates logReserve as far as possible, and reports whether the log has room of its own left.
func reserveRoom(dir string) bool {
	fd, err := unix.Open(filepath.Join(dir, dbFile), unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	var stat unix.Stat_t
	err = unix.Fstat(fd, &stat)
	if want := stat.Size + min(stat.Size, logStep) + logReserve; err == nil && stat.Blocks*512 < want {
		_ = unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, 0, want) // ZFS allocates nothing ahead
	}
	return unix.Fstat(fd, &stat) == nil && stat.Blocks*512 >= stat.Size+startSpace
}

// roomyLog renews the reserve as the log grows.
type roomyLog struct {
	raft.LogStore
	dir string
}

// StoreLogs implements raft.LogStore.
func (r roomyLog) StoreLogs(logs []*raft.Log) error {
	if slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Index%64 == 0 }) {
		defer reserveRoom(r.dir)
	}
	return r.LogStore.StoreLogs(logs)
}

// checkSpace returns an error if the disk is full, and the log has no reserve. Without it, in-place writes
// would still succeed, and the node would vote and follow until the first entry that needs a new page.
func checkSpace(dir string) error {
	if reserveRoom(dir) {
		return nil
	}
	path := filepath.Join(dir, spaceFile)
	f, err := os.Create(path)
	if err == nil {
		_, err = f.WriteString(strings.Repeat("x", startSpace))
		err = errors.Join(err, f.Sync(), f.Close(), os.Remove(path))
	}
	if err != nil {
		return fmt.Errorf("the log needs %d bytes of free space to start: %w", startSpace, err)
	}
	return nil
}
