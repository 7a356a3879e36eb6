package zfs

import (
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"syscall"
	"time"
)

// stallChecks is how many consecutive checks must find no progress before a receive counts as stalled.
// Counting checks instead of measuring time keeps a pause of the whole machine from causing a timeout.
const stallChecks = 10

// errNotLearned wraps the error of ReceiveRequest.Learned.
var errNotLearned = errors.New("note the block sizes")

// inlet is the pipe into zfs receive. It counts the bytes written or spliced into it, in order to
// distinguish a stalled receive from a source that sends nothing.
type inlet struct {
	file  *os.File
	raw   syscall.RawConn
	given atomic.Int64
	done  func() // returned by growPipe

	watch   *blockWatch // sees each byte that is not spliced
	buffer  []byte      // for those
	spliced bool        // the last call of Take has
}

// newInlet creates the pipe. out is its read end, for zfs receive.
func newInlet() (in *inlet, out *os.File, err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	done := growPipe(w)
	raw, err := w.SyscallConn()
	if err != nil {
		done()
		return nil, nil, errors.Join(err, r.Close(), w.Close())
	}
	return &inlet{file: w, raw: raw, done: done}, r, nil
}

const (
	// worthSplicing is the smallest payload that is worth the system calls for one record.
	worthSplicing = 16 << 10
	inletBuffer   = 64 << 10
)

// Take splices the payloads of large records, and copies all else, so that the watch sees each record.
func (i *inlet) Take(src Descriptor, limit int, arm func()) (int, error) {
	if blind := i.watch.blind(); blind >= worthSplicing {
		from, err := src.SyscallConn()
		if err != nil {
			return 0, err
		}
		n, err := Splice(i.raw, from, min(limit, blind), arm)
		i.watch.passed(n)
		i.given.Add(int64(n))
		i.spliced = true
		return n, err
	}
	if i.buffer == nil {
		i.buffer = make([]byte, inletBuffer)
	}
	size := len(i.buffer)
	if i.spliced { // a large record is most often followed by another
		size = i.watch.blind() + StreamHeadSize
	}
	i.spliced = false
	arm()
	n, err := src.Read(i.buffer[:min(limit, size)])
	if _, writeErr := i.Write(i.buffer[:n]); writeErr != nil {
		return 0, writeErr
	}
	return n, err
}

// Close closes the write end. The reader gets EOF, and a blocked Write returns.
func (i *inlet) Close() error {
	i.done()
	return i.file.Close()
}

// Write writes p to the pipe, and counts each partial write as soon as it succeeds.
func (i *inlet) Write(p []byte) (n int, err error) {
	if err := i.watch.see(p); err != nil {
		return 0, fmt.Errorf("%w: %w", errNotLearned, err)
	}
	waitErr := i.raw.Write(func(fd uintptr) bool {
		for n < len(p) {
			var m int
			if m, err = syscall.Write(int(fd), p[n:]); m > 0 {
				n += m
				i.given.Add(int64(m))
			}
			switch {
			case err == nil, err == syscall.EINTR:
			default:
				return err != syscall.EAGAIN
			}
		}
		return true
	})
	if err == nil || err == syscall.EAGAIN {
		err = waitErr
	}
	if err != nil {
		return n, fmt.Errorf("write into zfs receive: %w", err)
	}
	return n, nil
}

// stallDetector detects from periodic samples of a pipe that its reader has stopped reading.
type stallDetector struct {
	taken       int64
	idleSamples int // consecutive samples with data waiting and no progress
}

// sample takes the total number of bytes written and the number still in the pipe. It reports whether
// the reader has made no progress in stallChecks consecutive samples while data were waiting.
func (a *stallDetector) sample(given, waiting int64) (lost bool) {
	taken := given - waiting
	if waiting <= 0 || taken != a.taken {
		a.taken, a.idleSamples = taken, 0
		return false
	}
	a.idleSamples++
	return a.idleSamples >= stallChecks
}

// watchStall returns a channel that receives the number of bytes in the pipe once the reader has read
// none of them for patience. It stops watching when ended is closed.
func (i *inlet) watchStall(patience time.Duration, ended <-chan struct{}) <-chan int64 {
	lost := make(chan int64, 1)
	go func() {
		tick := time.Tick(patience / stallChecks)
		var a stallDetector
		for {
			select {
			case <-ended:
				return
			case <-tick:
			}
			// Read the total first: bytes written between the two reads then count as progress.
			given := i.given.Load()
			waiting, err := bytesIn(i.raw)
			if err != nil { // the pipe is closed; a separate timeout applies after the stream's end
				return
			}
			if a.sample(given, waiting) {
				lost <- waiting
				return
			}
		}
	}()
	return lost
}
