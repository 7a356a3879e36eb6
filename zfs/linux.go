//go:build linux

package zfs

import (
	"cmp"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

const pipeSize = 1 << 20

// largePipes limits how many pipes of 1 MiB an unprivileged process has at a time. It is half of the
// kernel's budget per user (fs.pipe-user-pages-soft, 64 MiB), beyond which new pipes silently get only
// 8 KiB.
const largePipes = 32

var grown atomic.Int64

// growPipe enlarges a pipe to 1 MiB, the maximum for an unprivileged user. With the default of 64 KiB,
// sender and receiver often wait for each other. Pipes beyond largePipes keep the default. Call done
// when the pipe is closed.
func growPipe(f *os.File) (done func()) {
	raw, err := f.SyscallConn()
	if err != nil {
		return func() {}
	}
	done = sync.OnceFunc(func() { grown.Add(-1) })
	if grown.Add(1) > largePipes && os.Geteuid() != 0 {
		done()
		return done
	}
	_ = raw.Control(func(fd uintptr) { _, _ = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, pipeSize) })
	return done
}

// bytesIn returns the number of unread bytes in a pipe.
func bytesIn(raw syscall.RawConn) (n int64, err error) {
	var count int
	var failed error
	err = raw.Control(func(fd uintptr) { count, failed = unix.IoctlGetInt(int(fd), unix.TIOCINQ) })
	return int64(count), cmp.Or(err, failed)
}

// awaitReadable waits until a pipe has data (true) or has no writers left (false).
func awaitReadable(f *os.File) (bytes bool) {
	raw, err := f.SyscallConn()
	if err != nil {
		return false
	}
	_ = raw.Read(func(fd uintptr) bool {
		now := poll(fd, unix.POLLIN)
		bytes = now&unix.POLLIN != 0
		return now != 0
	})
	return bytes
}

// atEnd reports, without blocking, whether a pipe is empty and has no writers.
func atEnd(f *os.File) (end bool) {
	raw, err := f.SyscallConn()
	if err != nil {
		return true // closed by the reader
	}
	_ = raw.Control(func(fd uintptr) {
		now := poll(fd, unix.POLLIN)
		end = now&unix.POLLHUP != 0 && now&unix.POLLIN == 0
	})
	return end
}

// poll returns the pending events of a file descriptor without blocking. Go's network poller is
// edge-triggered, so a caller must check the current state before it waits, or it may wait forever.
func poll(fd uintptr, events int16) int16 {
	for {
		fds := []unix.PollFd{{Fd: int32(fd), Events: events}}
		_, err := unix.Poll(fds, 0)
		switch err {
		case nil:
			return fds[0].Revents
		case unix.EINTR:
		default:
			return unix.POLLHUP
		}
	}
}

// remount makes a mount read-only or writable. Like every remount, it makes the kernel drop the
// filesystem's unused dentries and inodes. Switching to read-only fails with EBUSY while files are
// open for writing. A remount clears the flags that it does not name, so restrictions such as nosuid
// are passed again.
func remount(m mount, readOnly bool) error {
	flags := uintptr(syscall.MS_REMOUNT)
	kept := map[string]uintptr{"nosuid": syscall.MS_NOSUID, "nodev": syscall.MS_NODEV, "noexec": syscall.MS_NOEXEC, "nosymfollow": unix.MS_NOSYMFOLLOW}
	for o := range strings.SplitSeq(m.options, ",") {
		flags |= kept[o]
	}
	if readOnly {
		flags |= syscall.MS_RDONLY
	}
	return os.NewSyscallError("remount", syscall.Mount("zfs", m.dir, "", flags, ""))
}

// detachMount unmounts m, with MNT_DETACH if it is in use. busy reports whether it was in use.
func detachMount(m mount) (busy bool, err error) {
	h := newMountRef(m)
	err = syscall.Unmount(m.dir, unix.UMOUNT_NOFOLLOW)
	if err == syscall.EBUSY {
		busy = true
		err = syscall.Unmount(m.dir, syscall.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	}
	if busy && h.file != nil {
		h.releaseWhenUnused()
	} else {
		h.release()
	}
	if err != nil && err != syscall.EINVAL {
		return busy, os.NewSyscallError("umount2", err)
	}
	return busy, nil // EINVAL: it is no longer a mount
}

// unmount unmounts m unless it is in use. Its error is a bare syscall.Errno.
func unmount(m mount) error {
	h := newMountRef(m)
	defer h.release()
	return syscall.Unmount(m.dir, unix.UMOUNT_NOFOLLOW)
}

// attachMount attaches a detached mount, given as a /proc/PID/fd link, to a directory (move_mount(2),
// Linux 5.2, CAP_SYS_ADMIN).
func attachMount(link, dir string) error {
	return os.NewSyscallError("move_mount", unix.MoveMount(unix.AT_FDCWD, link, unix.AT_FDCWD, dir, unix.MOVE_MOUNT_F_SYMLINKS))
}

// cloneMount opens a second, detached mount of the filesystem at dir (open_tree(2), Linux 5.2,
// CAP_SYS_ADMIN).
func cloneMount(dir string) (*os.File, error) {
	fd, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.O_CLOEXEC|unix.AT_SYMLINK_NOFOLLOW)
	if err != nil {
		return nil, os.NewSyscallError("open_tree", err)
	}
	return os.NewFile(uintptr(fd), dir), nil
}

// withoutMounts calls run on a thread whose mount namespace lacks the given mounts, as do the processes that it starts.
// Without the right to make one, run sees the mounts.
func withoutMounts(hidden []mount, run func() error) error {
	if len(hidden) == 0 {
		return run()
	}
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the namespace ends with the goroutine
		switch {
		case unix.Gettid() == os.Getpid(): // /proc/self shows the main thread's mounts, and that thread never ends
			defer runtime.UnlockOSThread()
			done <- withoutMounts(hidden, run)
		case unix.Unshare(unix.CLONE_NEWNS) != nil:
			done <- run()
		default:
			err := coverMounts(hidden)
			if err == nil {
				err = run()
			}
			done <- err
		}
	}()
	return <-done
}

// coverMounts replaces mounts by empty ones, in this thread's own namespace. A bare directory could be removed, which
// detaches its mounts in all other namespaces.
func coverMounts(hidden []mount) error {
	err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	for _, m := range slices.Backward(hidden) {
		if err == nil {
			err = cmp.Or(unix.Unmount(m.dir, unix.MNT_DETACH), unix.Mount("cover", m.dir, "tmpfs", unix.MS_RDONLY, ""))
		}
	}
	return os.NewSyscallError("hide mounts", err)
}
