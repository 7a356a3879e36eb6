package zfs

import (
	"cmp"
	"errors"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// spliceAll splices all data from the pipe src to the pipe dst. done is false if the files cannot be
// spliced; nothing has been moved then.
func spliceAll(dst, src *os.File) (done bool, err error) {
	from, err := src.SyscallConn()
	if err != nil {
		return true, err
	}
	to, err := dst.SyscallConn()
	if err != nil {
		return true, err
	}
	for begun := false; ; begun = true {
		_, err := Splice(to, from, pipeSize, func() {})
		switch {
		case err == io.EOF:
			return true, nil
		case errors.Is(err, unix.EINVAL) && !begun:
			return false, nil
		case err != nil:
			return true, err
		}
	}
}

// Splice waits until data can be moved from src to dst, one of which must be a pipe, and moves at most
// limit bytes with splice(2). It returns io.EOF at the end of src. arm is called before each wait for
// data and may set deadlines. A wait for room in dst ends at dst's write deadline, or when dst is closed.
func Splice(dst, src syscall.RawConn, limit int, arm func()) (int, error) {
	for {
		var (
			n           int
			full        bool
			err, closed error
		)
		arm()
		waitErr := src.Read(func(from uintptr) bool {
			// Lock the destination only during the call, so that closing it does not block.
			closed = dst.Control(func(to uintptr) { n, full, err = spliceNow(to, from, limit) })
			return closed != nil || full || err != unix.EAGAIN
		})
		switch {
		case waitErr != nil || closed != nil:
			return 0, cmp.Or(waitErr, closed)
		case err == nil && n == 0:
			return 0, io.EOF
		case !full:
			return n, os.NewSyscallError("splice", err)
		}
		if err := dst.Write(hasRoom); err != nil {
			return 0, err
		}
	}
}

// spliceNow splices without blocking. With EAGAIN, full is true if dst has no room, and false if src is
// empty.
//
// EAGAIN itself does not name the side, and a full dst may be drained before it is polled. To wait for
// src then would be to wait forever. So the call is repeated once dst is known to have room.
func spliceNow(dst, src uintptr, limit int) (n int, full bool, err error) {
	for hadRoom := false; ; {
		moved, err := unix.Splice(int(src), nil, int(dst), nil, min(limit, pipeSize), unix.SPLICE_F_MOVE|unix.SPLICE_F_NONBLOCK)
		switch {
		case err == unix.EINTR:
		case err != unix.EAGAIN:
			return max(int(moved), 0), false, err
		case !hasRoom(dst):
			return 0, true, err
		case hadRoom:
			return 0, false, err
		default:
			hadRoom = true
		}
	}
}

// hasRoom reports whether a write to fd would not block. That includes a write that would fail at once.
func hasRoom(fd uintptr) bool { return poll(fd, unix.POLLOUT) != 0 }
