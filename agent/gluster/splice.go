package gluster

import (
	"bufio"
	"encoding/binary"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
)

// spliceBuffer is the size of GlusterFS's usual reads and writes.
const spliceBuffer = 128 << 10

// spliceEvents are called by splice.
type spliceEvents struct {
	// accepted is called once the brick has accepted the client, and failed when a direction ends.
	accepted, failed func()
	// calls is called before each call about a file. If it returns false, the brick never gets that.
	calls func(call) bool
	// refused is called before the client learns that the brick could not store a change. If it returns
	// false, the client never does.
	refused func() bool
}

// splice copies between a client and a brick, and closes neither. locks is nil for a healer.
func splice(copying *sync.WaitGroup, client, brick io.ReadWriter, locks *linkLocks, on spliceEvents) {
	var login atomic.Int64 // the id of the call that ends the handshake
	var writes pendingWrites
	var reopens sync.Map // the ids of such calls that await their replies
	login.Store(-1)
	copying.Go(func() {
		defer on.failed()
		copyRecords(brick, client, func(record decoder) bool {
			c := decodeCall(record)
			if c.program == handshakeProgram && c.procedure == procSetVolume {
				login.Store(int64(c.xid))
			}
			if c.program == fileProgram && !on.calls(c) {
				return false
			}
			writes.add(c)
			locks.called(c)
			if reopenForWriting(c); locks != nil && isReopen(c) {
				reopens.Store(c.xid, true)
			}
			return true
		})
	})
	copying.Go(func() {
		defer on.failed()
		for done := false; !done; {
			record, err := readRecord(brick)
			r, isReply := decodeReply(record)
			done = isReply && int64(r.xid) == login.Load()
			if err != nil || done && r.result < 0 {
				return
			}
			if done {
				on.accepted() // before the client can use the brick
			}
			if writeRecord(client, record) != nil {
				return
			}
		}
		copyRecords(client, brick, func(record decoder) bool {
			r, isReply := decodeReply(record)
			if !isReply {
				return true
			}
			if _, reopened := reopens.LoadAndDelete(r.xid); reopened {
				reopenAnonymously(r)
			}
			locks.answered(r)
			return !writes.refusedBy(r) || on.refused()
		})
	})
}

// pendingWrites has the sizes of the writes that await their replies, by the calls' ids.
type pendingWrites struct{ sizes sync.Map }

func (p *pendingWrites) add(c call) {
	if c.program == fileProgram && c.procedure == procWrite {
		c.arguments.take(16 + 8 + 8) // the file's id, its descriptor and the offset
		p.sizes.Store(c.xid, int32(c.arguments.word()))
	}
}

// refusedBy reports whether a reply says that a write was not stored whole, or that the storage has refused
// another change.
func (p *pendingWrites) refusedBy(r reply) bool {
	if size, isWrite := p.sizes.LoadAndDelete(r.xid); isWrite {
		return r.result < size.(int32)
	}
	return r.result < 0 && slices.Contains([]syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EIO, syscall.EROFS}, r.errno)
}

// copyRecords copies until an error, or until admit returns false.
func copyRecords(to io.Writer, from io.Reader, admit func(beginning decoder) bool) {
	for records := bufio.NewReaderSize(from, spliceBuffer); copyRecord(to, records, admit) == nil; {
	}
}

// copyRecord copies one record of any length, after admit has seen its beginning and may have changed it.
func copyRecord(to io.Writer, from *bufio.Reader, admit func(beginning decoder) bool) error {
	mark, err := from.Peek(4)
	if err != nil {
		return err
	}
	left := 4 + int64(binary.BigEndian.Uint32(mark)&^lastFragment)
	beginning, err := from.Peek(int(min(left, 1024)))
	if err != nil {
		return err
	}
	if !admit(beginning[4:]) {
		return io.ErrClosedPipe
	}
	for left > 0 {
		if _, err := from.Peek(1); err != nil {
			return err
		}
		part, _ := from.Peek(int(min(left, int64(from.Buffered())))) // it is in the buffer
		if _, err := to.Write(part); err != nil {
			return err
		}
		_, _ = from.Discard(len(part))
		left -= int64(len(part))
	}
	return nil
}
