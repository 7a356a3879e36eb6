package nfs3

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// replayFor is how long a reply is cached for a client that retransmits its request.
	replayFor = 2 * time.Minute
	// maxReplays limits the number of cached replies, each of a few hundred bytes.
	maxReplays = 16384
)

// onlyOnce lists the procedures that are not idempotent. Run again for a retransmission, they could
// remove a file that was created since, truncate or overwrite newer data, or fail because the file is
// already renamed.
var onlyOnce = map[string]bool{
	"SETATTR": true, "WRITE": true, "CREATE": true, "MKDIR": true, "SYMLINK": true, "REMOVE": true, "RMDIR": true, "RENAME": true, "LINK": true,
}

// maxNoted is the number of argument bytes that are hashed to recognize a retransmission. For a WRITE
// that covers only the start of the data.
const maxNoted = 1024

// prefixWriter passes on the first left bytes and discards the rest.
type prefixWriter struct {
	to   io.Writer
	left int
}

func (b *prefixWriter) Write(p []byte) (int, error) {
	n := min(b.left, len(p))
	b.left -= n
	_, err := b.to.Write(p[:n])
	return len(p), err
}

// request identifies a call. A retransmission has the same value.
type request struct {
	peer      netip.AddrPort
	xid       uint32
	arguments [sha256.Size]byte // hash that also covers the procedure and the credentials
}

// replay is the cached reply to a request. done is closed when the request has finished.
type replay struct {
	request
	done   chan struct{}
	answer []byte // nil if the request failed and may run again
	began  time.Time
}

// replays is the duplicate request cache. The zero value is an empty cache.
type replays struct {
	mu    sync.Mutex
	known map[request]*replay
	queue []*replay // oldest first
}

// begin returns the entry of an earlier transmission of r as before. If there is none, it returns a
// new entry as mine, which the caller must pass to finish.
func (s *replays) begin(r request, now time.Time) (before, mine *replay) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known == nil {
		s.known = map[request]*replay{}
	}
	for len(s.queue) > 0 && (len(s.queue) >= maxReplays || now.Sub(s.queue[0].began) > replayFor) {
		if old := s.queue[0]; s.known[old.request] == old {
			delete(s.known, old.request)
		}
		s.queue = s.queue[1:]
	}
	if before, ok := s.known[r]; ok {
		return before, nil
	}
	mine = &replay{request: r, done: make(chan struct{}), began: now}
	s.known[r] = mine
	s.queue = append(s.queue, mine)
	return nil, mine
}

// finish stores the reply and wakes waiting retransmissions. A nil reply removes the entry.
func (s *replays) finish(r *replay, answer []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.answer = answer
	if answer == nil && s.known[r.request] == r {
		delete(s.known, r.request)
	}
	close(r.done)
}

// once runs work, unless the request is a retransmission of one that succeeded; then it repeats the
// cached reply. A request that failed runs again.
func (c *call) once(t *tree, work func() error) error {
	if c.request == nil {
		return work()
	}
	for {
		before, mine := t.replays.begin(*c.request, time.Now())
		if mine != nil {
			var answer []byte
			defer func() { t.replays.finish(mine, answer) }()
			err := work()
			if err == nil {
				answer = slices.Clone(c.out.b)
			}
			return err
		}
		select {
		case <-before.done:
		case <-c.ctx.Done():
			return c.ctx.Err()
		}
		if before.answer != nil {
			c.out.b = slices.Clone(before.answer)
			return nil
		}
	}
}

// decodeCall decodes the arguments by calling run. For a procedure in onlyOnce it also hashes them and
// sets c.request, which enables the cache in once.
func (c *call) decodeCall(ctx context.Context, p procedure, run func(c *call) func() error) func() error {
	xid, ok := ctx.Value(xidKey{}).(uint32)
	if !ok || !onlyOnce[p.name] {
		return run(c)
	}
	sum := sha256.New()
	_, _ = fmt.Fprint(sum, p.name, c.who)
	c.in.r = io.TeeReader(c.in.r, &prefixWriter{sum, maxNoted})
	work := run(c)
	c.request = &request{peer: c.from, xid: xid, arguments: [sha256.Size]byte(sum.Sum(nil))}
	return work
}

// xidScanner extracts the XIDs of calls from the bytes of a connection, because the RPC library does
// not expose them.
type xidScanner struct {
	mu     sync.Mutex
	xids   []uint32
	head   []byte // the fragment's record marker, as far as it was read
	left   uint32 // bytes remaining in the fragment
	last   bool
	record []byte // the first recordHead bytes of the record
}

// recordHead is the length of a call's XID, message type and RPC version.
const recordHead = 12

func (n *xidScanner) pass(p []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(p) > 0 {
		if n.left == 0 {
			take := min(4-len(n.head), len(p))
			n.head, p = append(n.head, p[:take]...), p[take:]
			if len(n.head) < 4 {
				return
			}
			marker := binary.BigEndian.Uint32(n.head)
			n.left, n.last, n.head = marker&^(1<<31), marker>>31 != 0, n.head[:0]
		} else {
			take := int(min(uint64(n.left), uint64(len(p))))
			if want := min(recordHead-len(n.record), take); want > 0 {
				n.record = append(n.record, p[:want]...)
				if len(n.record) == recordHead && bytes.Equal(n.record[4:], []byte{0, 0, 0, 0, 0, 0, 0, 2}) {
					n.xids = append(n.xids, binary.BigEndian.Uint32(n.record))
				}
			}
			n.left, p = n.left-uint32(take), p[take:]
		}
		if n.left == 0 && n.last {
			n.record, n.last = n.record[:0], false
		}
	}
}

// next returns the XID of the oldest RPC version 2 call that it has not returned yet. The library
// handles calls in the same order.
func (n *xidScanner) next() (uint32, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.xids) == 0 {
		return 0, false
	}
	xid := n.xids[0]
	n.xids = n.xids[1:]
	return xid, true
}
