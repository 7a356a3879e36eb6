package deadman

import (
	"errors"
	"io"
	"time"
)

const (
	// unread is the number of answers that are buffered for an agent that does not read. It exceeds
	// the number of orders that are outstanding at any time.
	unread = 4096
	// lastAnswers is how long close waits for the agent to read the buffered answers.
	lastAnswers = time.Second
)

var errUnread = errors.New("the agent reads nothing: the answer is dropped")

// replies is a non-blocking writer for the dead-man's answers. It must not block because a stopped
// agent reads nothing, and that is when the dead-man has the most to report. Answers that do not fit
// into the pipe are buffered in memory. When the buffer is full they are dropped; an agent that
// resumes sends new orders.
type replies struct {
	lines chan []byte
	done  chan struct{}
}

// newReplies returns a replies and starts its writing goroutine, which close stops.
func newReplies(to io.Writer) *replies {
	a := &replies{lines: make(chan []byte, unread), done: make(chan struct{})}
	go func() {
		defer close(a.done)
		var gone error
		for line := range a.lines {
			if gone == nil {
				_, gone = to.Write(line)
			}
		}
	}()
	return a
}

// Write implements io.Writer. It must not be called concurrently or after close.
func (a *replies) Write(line []byte) (int, error) {
	select {
	case a.lines <- append([]byte(nil), line...):
		return len(line), nil
	default:
		return 0, errUnread
	}
}

// close waits up to lastAnswers for the buffered answers to be written.
func (a *replies) close() {
	close(a.lines)
	timer := time.NewTimer(lastAnswers)
	defer timer.Stop()
	select {
	case <-a.done:
	case <-timer.C:
	}
}
