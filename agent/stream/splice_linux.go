package stream

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"tarn/zfs"
)

// spliceChunk is the most bytes that one splice call moves: the capacity of a pipe.
const spliceChunk = 1 << 20

// rawFiler is a pipe or socket that exposes its file descriptor.
type rawFiler interface {
	SyscallConn() (syscall.RawConn, error)
}

// splicer moves bytes between a pipe and a socket with splice(2): without a copy through this process,
// and up to a full pipe per system call. io.Copy splices in one direction only, and uses an
// intermediate pipe.
type splicer struct {
	dst, src syscall.RawConn
	gave     func(n int) // called with the number of bytes written to dst
}

// newSplicer returns a splicer, or nil if the kernel cannot splice src to dst. One of them must be a
// pipe.
func newSplicer(dst, src any) *splicer {
	gave := func(int) {}
	if in, ok := dst.(zfs.Inlet); ok {
		dst, gave = in.File(), in.Gave
	}
	if !isPipe(dst) && !isPipe(src) {
		return nil
	}
	d, ok := rawConn(dst)
	if !ok {
		return nil
	}
	s, ok := rawConn(src)
	if !ok {
		return nil
	}
	return &splicer{dst: d, src: s, gave: gave}
}

func rawConn(v any) (syscall.RawConn, bool) {
	f, ok := v.(rawFiler)
	if !ok {
		return nil, false
	}
	c, err := f.SyscallConn()
	return c, err == nil
}

func isPipe(v any) bool {
	f, ok := v.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}

// move waits until data can be moved and moves at most limit bytes. It returns io.EOF at the end of
// src. arm is called before each wait for data and may set src's read deadline. A wait for room in dst
// ends at dst's write deadline, or when dst is closed.
func (s *splicer) move(limit int, arm func()) (n int, err error) {
	limit = min(limit, spliceChunk)
	for {
		full := false
		arm()
		rerr := s.src.Read(func(from uintptr) bool {
			cerr := s.dst.Control(func(to uintptr) { n, full, err = spliceNow(int(to), int(from), limit) })
			if cerr != nil {
				err = cerr
			}
			return full || !errors.Is(err, unix.EAGAIN)
		})
		switch {
		case rerr != nil:
			return 0, rerr
		case err == nil && n == 0:
			return 0, io.EOF
		case err == nil:
			s.gave(n)
			return n, nil
		case !full:
			return 0, fmt.Errorf("splice: %w", err)
		}
		if werr := s.dst.Write(func(to uintptr) bool { return writable(int(to)) }); werr != nil {
			return 0, werr
		}
	}
}

// spliceNow makes one non-blocking splice call. EAGAIN does not say which side would block, so full
// reports whether it is the destination.
func spliceNow(to, from, limit int) (n int, full bool, err error) {
	for {
		moved, err := unix.Splice(from, nil, to, nil, limit, unix.SPLICE_F_MOVE|unix.SPLICE_F_NONBLOCK)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		return int(moved), errors.Is(err, unix.EAGAIN) && !writable(to), err
	}
}

// writable reports whether a write to fd would not block. That includes a write that would fail at
// once.
func writable(fd int) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		return n > 0
	}
}
