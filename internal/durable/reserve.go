package durable

import (
	"cmp"
	"crypto/rand"
	"errors"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Space that is freed on a full disk goes to the program that fills it. So a daemon keeps spare files, writes into one,
// and exchanges it with the file to replace. That file is the next spare.

const (
	spareFiles = 128
	// The first largeFiles have largeSize, for tables of many shares.
	largeFiles, largeSize, smallSize = 4, 512 << 10, 16 << 10
	// startInodes is the number of spares that a start without free inodes gives up, for sockets and directories.
	startInodes = 8
)

// spares is global, because all parts of a daemon write to the same disk.
var spares reserve

type reserve struct {
	mu   sync.Mutex
	dir  string
	used time.Time // zero while the reserve is complete
	next int       // the spare to try first; one that was just replaced may still have a reader
}

// Reserve keeps 4 MiB back in the data directory of this process, as far as there is room.
func Reserve(dataDir string) {
	spares.mu.Lock()
	spares.dir, spares.used = filepath.Join(dataDir, "reserve"), time.Unix(0, 0)
	spares.mu.Unlock()
	spares.restock()
	for range startInodes {
		if fs := new(unix.Statfs_t); unix.Statfs(dataDir, fs) == nil && fs.Ffree < min(fs.Files, startInodes) {
			spares.release()
		}
	}
}

func (r *reserve) name(i int) string { return filepath.Join(r.dir, strconv.Itoa(i)) }

// restock completes the reserve, unless it was needed within the last minute.
func (r *reserve) restock() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.used.IsZero() || time.Since(r.used) < time.Minute {
		return
	}
	noise := make([]byte, largeSize) // it cannot be compressed
	_, _ = rand.Read(noise)          // it never fails
	err := os.MkdirAll(r.dir, 0o700)
	for i := 0; i < spareFiles && err == nil; i++ {
		if i == largeFiles {
			noise = noise[:smallSize]
		}
		if info, missing := os.Lstat(r.name(i)); missing != nil || info.Size() != int64(len(noise)) {
			err = overwrite(r.name(i), noise, os.O_CREATE)
		}
	}
	if r.used = time.Now(); err == nil {
		r.used = time.Time{}
	}
}

// lend replaces a file by the smallest spare that has room for data, and reports whether it did.
func (r *reserve) lend(file string, data []byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	spare := r.smallest(len(data))
	if spare == "" || os.Chmod(spare, 0o600) != nil || overwrite(spare, data, os.O_SYNC) != nil {
		return false
	}
	if unix.Renameat2(unix.AT_FDCWD, spare, unix.AT_FDCWD, file, unix.RENAME_EXCHANGE) == nil {
		return SyncDir(r.dir) == nil
	}
	return os.Rename(spare, file) == nil
}

// smallest chooses a spare with at least size bytes on disk, or returns "". The caller holds r.mu.
func (r *reserve) smallest(size int) (name string) {
	least, first := int64(math.MaxInt64), r.next
	for n := 0; n < spareFiles && r.dir != ""; n++ {
		i, stat := (first+n)%spareFiles, unix.Stat_t{}
		if unix.Lstat(r.name(i), &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFREG && stat.Nlink == 1 && stat.Blocks*512 >= int64(size) && stat.Blocks < least &&
			(n < spareFiles-1 || name == "") {
			name, least, r.next, r.used = r.name(i), stat.Blocks, i+1, time.Now()
		}
	}
	return name
}

// release gives one spare back to the file system, and reports whether there was one.
func (r *reserve) release() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return os.Remove(r.smallest(smallSize)) == nil
}

// overwrite writes data into the blocks that a file has.
func overwrite(name string, data []byte, flag int) error {
	f, err := os.OpenFile(name, os.O_WRONLY|unix.O_NOFOLLOW|flag, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = f.Truncate(int64(len(data)))
	}
	if flag == os.O_SYNC { // that does not cover the new size
		err = cmp.Or(err, f.Sync())
	}
	return errors.Join(err, f.Close())
}

// Remove is os.Remove for a file of Replace. If the reserve lacks a spare, the file becomes one.
func Remove(file string) error {
	spares.mu.Lock()
	defer spares.mu.Unlock()
	for i := largeFiles; i < spareFiles && !spares.used.IsZero(); i++ {
		if unix.Renameat2(unix.AT_FDCWD, file, unix.AT_FDCWD, spares.name(i), unix.RENAME_NOREPLACE) == nil {
			return nil
		}
	}
	return os.Remove(file)
}
