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

// inlet is the pipe into zfs receive. It counts the bytes written or spliced into it, in order to
// distinguish a stalled receive from a source that sends nothing.
type inlet struct {
	file  *os.File
	raw   syscall.RawConn
	given atomic.Int64
	done  func() // returned by growPipe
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

// File returns the write end for splicing. The caller must report spliced bytes with Gave.
func (i *inlet) File() *os.File { return i.file }

// Gave records that n bytes were put into the pipe.
func (i *inlet) Gave(n int) { i.given.Add(int64(n)) }

// Close closes the write end. The reader gets EOF, and a blocked Write returns.
func (i *inlet) Close() error {
	i.done()
	return i.file.Close()
}

// Write writes p to the pipe, and counts each partial write as soon as it succeeds.
func (i *inlet) Write(p []byte) (n int, err error) {
	waitErr := i.raw.Write(func(fd uintptr) bool {
		for n < len(p) {
			var m int
			if m, err = syscall.Write(int(fd), p[n:]); m > 0 {
				n += m
				i.Gave(m)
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
