package realzfs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

// Freeze copies the pool's disk file as it is now and returns the copy's path. The kernel's ZFS keeps
// running during the copy, so do not call Freeze during heavy writes.
func Freeze(p Pool) (image string, err error) {
	image = p.File + ".frozen"
	from, err := os.Open(p.File)
	if err != nil {
		return "", err
	}
	defer from.Close() //nolint:errcheck // was only read
	to, err := os.Create(image)
	if err != nil {
		return "", err
	}
	if err := errors.Join(whileDaemonStopped(func() error { return copySparse(to, from) }), to.Close()); err != nil {
		return "", fmt.Errorf("copy the disk: %w", err)
	}
	return image, nil
}

var stopping sync.Mutex

// whileDaemonStopped calls do while the zfs-fuse daemon, if there is one, is stopped with SIGSTOP.
func whileDaemonStopped(do func() error) error {
	pid, err := strconv.Atoi(os.Getenv(envDaemon))
	if err != nil {
		return do()
	}
	stopping.Lock()
	defer stopping.Unlock()
	if err := unix.Kill(pid, unix.SIGSTOP); err != nil {
		return err
	}
	if err = unix.Waitid(unix.P_PID, pid, nil, unix.WSTOPPED, nil); err == nil {
		err = do()
	}
	return errors.Join(err, unix.Kill(pid, unix.SIGCONT))
}

// copySparse copies a file and skips blocks of zeros, since disk files are mostly empty.
func copySparse(to, from *os.File) error {
	info, err := from.Stat()
	if err != nil {
		return err
	}
	block, zero := make([]byte, 128<<10), make([]byte, 128<<10)
	for at := int64(0); at < info.Size(); at += int64(len(block)) {
		n, err := from.ReadAt(block, at)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if bytes.Equal(block[:n], zero[:n]) {
			continue
		}
		if _, err := to.WriteAt(block[:n], at); err != nil {
			return err
		}
	}
	return to.Truncate(info.Size())
}

// Crash simulates a reboot after a power loss at the moment when Freeze made image. Datasets that were
// mounted only manually are no longer mounted afterwards.
func Crash(p Pool, image string) error {
	if err := Export(p); err != nil {
		return err
	}
	if err := os.Rename(image, p.File); err != nil {
		return err
	}
	return Zpool("import", "-f", "-d", filepath.Dir(p.File), "-o", "cachefile=none", p.Name)
}
