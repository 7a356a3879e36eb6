package stream

import (
	"os"
	"syscall"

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

// move moves at most limit bytes with zfs.Splice, and returns io.EOF at the end of src.
func (s *splicer) move(limit int, arm func()) (int, error) {
	n, err := zfs.Splice(s.dst, s.src, limit, arm)
	if err == nil {
		s.gave(n)
	}
	return n, err
}
