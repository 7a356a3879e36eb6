package zfs_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"tarn/zfs"
)

// TestSplice moves bytes from pipe to pipe while both ends are by turns too slow. Neither
// a byte nor a wake-up is lost.
func TestSplice(t *testing.T) {
	for round := range 20 {
		fromR, fromW, err := os.Pipe()
		ok(t, err)
		toR, toW, err := os.Pipe()
		ok(t, err)
		want := noise(3<<20 + round)
		var g errgroup.Group
		g.Go(func() error {
			for rest := want; len(rest) > 0; {
				n := min(len(rest), 1+len(rest)%70_001)
				if _, err := fromW.Write(rest[:n]); err != nil {
					return err
				}
				rest = rest[n:]
			}
			return fromW.Close()
		})
		g.Go(func() error {
			done, err := zfs.SpliceAll(toW, fromR)
			if !done {
				err = errors.New("pipes are not spliced")
			}
			return errors.Join(err, toW.Close())
		})
		var got bytes.Buffer
		_, err = io.CopyBuffer(onlyWriter{&got}, onlyReader{toR}, make([]byte, 1+round*7919))
		ok(t, errors.Join(err, g.Wait(), fromR.Close(), toR.Close()))
		if !bytes.Equal(got.Bytes(), want) {
			t.Fatalf("%d bytes of %d arrived", got.Len(), len(want))
		}
	}
}

// The source has all of its data from the start, so it never wakes a goroutine that waits for it. The
// destination is full after each page, and its reader drains it at once.
func TestSpliceIntoAPipeThatIsDrainedAtOnce(t *testing.T) {
	want := noise(64 << 10)
	for range 300 {
		fromR, fromW, err := os.Pipe()
		ok(t, err)
		toR, toW, err := os.Pipe()
		ok(t, err)
		drained, err := toR.SyscallConn()
		ok(t, err)
		ok(t, drained.Control(func(fd uintptr) { _, err = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, os.Getpagesize()) }))
		ok(t, err)
		_, err = fromW.Write(want)
		ok(t, errors.Join(err, fromW.Close(), fromR.SetReadDeadline(time.Now().Add(time.Minute))))
		var g errgroup.Group
		g.Go(func() error {
			_, err := zfs.SpliceAll(toW, fromR)
			return errors.Join(err, toW.Close())
		})
		var got []byte
		ok(t, drained.Control(func(fd uintptr) { got = drainEagerly(int(fd)) }))
		ok(t, errors.Join(g.Wait(), fromR.Close(), toR.Close()))
		if !bytes.Equal(got, want) {
			t.Fatalf("%d bytes of %d arrived", len(got), len(want))
		}
	}
}

// drainEagerly reads a non-blocking pipe to its end. It tries a thousand reads before each wait.
func drainEagerly(fd int) (all []byte) {
	buf := make([]byte, os.Getpagesize())
	for tries := 1; ; tries++ {
		switch n, _ := unix.Read(fd, buf); {
		case n == 0:
			return all
		case n > 0:
			all = append(all, buf[:n]...)
		case tries%1000 == 0:
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1)
		}
	}
}

type onlyWriter struct{ io.Writer }

type onlyReader struct{ io.Reader }
