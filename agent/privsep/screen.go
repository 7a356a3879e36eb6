package privsep

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"syscall"

	"tarn/zfs"
)

// receives reports whether args is a zfs receive that reads a stream.
func receives(args []string) bool { return len(args) > 1 && args[0] == "receive" && args[1] != "-A" }

// screen filters the caller's stream before it reaches zfs receive. An unchecked stream could set
// properties, including an arbitrary mountpoint, or clone any data in the pool.
type screen struct {
	from, to *os.File // the caller's stream, and the write end of the pipe to zfs
	stdin    *os.File // the read end of that pipe
	errs     *os.File // the caller's stderr; open until the stream is accepted or refused
	judge    func(zfs.StreamHeader) error
	done     chan struct{}
	refused  error // set before done is closed
}

func newScreen(files []*os.File, judge func(zfs.StreamHeader) error) (*screen, error) {
	from, err := duplicate(files[0], true)
	if err != nil {
		return nil, err
	}
	errs, err := duplicate(files[2], false)
	if err != nil {
		return nil, errors.Join(err, from.Close())
	}
	s := &screen{from: from, errs: errs, judge: judge, done: make(chan struct{})}
	if s.stdin, s.to, err = os.Pipe(); err != nil {
		return nil, errors.Join(err, from.Close(), errs.Close())
	}
	return s, nil
}

// duplicate duplicates a file descriptor. If waits is set, it makes the descriptor non-blocking, so
// that Close interrupts a pending read.
func duplicate(f *os.File, waits bool) (*os.File, error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd uintptr
	var errno syscall.Errno
	err = raw.Control(func(old uintptr) {
		fd, _, errno = syscall.Syscall(syscall.SYS_FCNTL, old, syscall.F_DUPFD_CLOEXEC, 0)
	})
	if err == nil && errno != 0 {
		err = errno
	}
	if err != nil {
		return nil, fmt.Errorf("receive a file descriptor: %w", err)
	}
	if waits {
		err = syscall.SetNonblock(int(fd), true)
	}
	return os.NewFile(fd, f.Name()), err
}

// run checks and copies the stream until it ends or zfs stops reading.
func (s *screen) run() {
	defer close(s.done)
	// zfs itself reports a truncated stream. Only refusals are reported here.
	_ = zfs.Screen(s.to, s.from, s.judge, func(err error) {
		switch {
		case errors.Is(err, zfs.ErrStreamRefused):
			s.refused = fmt.Errorf("%w: %w", ErrRefused, err)
		case errors.Is(err, ErrRefused):
			s.refused = err
		}
		if s.refused != nil {
			_, _ = fmt.Fprintln(s.errs, s.refused) // the caller may have disconnected
		}
		_ = s.errs.Close()
	})
}

// end stops the copying after zfs has exited. It returns the reason if the stream was refused.
func (s *screen) end() error {
	_ = s.from.Close()
	_ = s.to.Close()
	<-s.done
	return s.refused
}

// receiveScreened runs zfs receive with a screen in front of its input.
func (s *Server) receiveScreened(ctx context.Context, conn *net.UnixConn, cmd *exec.Cmd, files []*os.File) error {
	screen, err := newScreen(files, s.screenFor(ctx, cmd.Args))
	if err != nil {
		return err
	}
	_ = files[0].Close()
	cmd.Stdin = screen.stdin
	go screen.run()
	err = follow(ctx, conn, cmd, []*os.File{screen.stdin, files[1], files[2]})
	_ = screen.stdin.Close() // closed already if zfs was started
	return errors.Join(err, screen.end())
}
