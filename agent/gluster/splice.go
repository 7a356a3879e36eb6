package gluster

import (
	"bufio"
	"encoding/binary"
	"io"
	"sync"
	"sync/atomic"
)

// spliceBuffer is the size of GlusterFS's usual reads and writes.
const spliceBuffer = 128 << 10

// splice copies between a client and a brick, and closes neither. It calls accepted once the brick has
// accepted the client, and failed when a direction ends.
func splice(copying *sync.WaitGroup, client, brick io.ReadWriter, failed, accepted func()) {
	var login atomic.Int64 // the id of the call that ends the handshake
	login.Store(-1)
	copying.Go(func() {
		defer failed()
		inspect := func(c call) {
			if c.program == handshakeProgram && c.procedure == procSetVolume {
				login.Store(int64(c.xid))
			}
			reopenForWriting(c)
		}
		for calls := bufio.NewReaderSize(client, spliceBuffer); copyCall(brick, calls, inspect) == nil; {
		}
	})
	copying.Go(func() {
		defer failed()
		for done := false; !done; {
			record, err := readRecord(brick)
			xid, isReply, succeeded := decodeReply(record)
			done = isReply && int64(xid) == login.Load()
			if err != nil || done && !succeeded || writeRecord(client, record) != nil {
				return
			}
		}
		accepted()
		// The wrappers hide the connections' own ways to copy, whose buffers are small.
		_, _ = io.CopyBuffer(struct{ io.Writer }{client}, struct{ io.Reader }{brick}, make([]byte, spliceBuffer))
	})
}

// copyCall copies one record of any length, after inspect has seen its beginning and may have changed it.
func copyCall(to io.Writer, from *bufio.Reader, inspect func(call)) error {
	mark, err := from.Peek(4)
	if err != nil {
		return err
	}
	left := 4 + int64(binary.BigEndian.Uint32(mark)&^lastFragment)
	beginning, err := from.Peek(int(min(left, 1024)))
	if err != nil {
		return err
	}
	for inspect(decodeCall(beginning[4:])); left > 0; {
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

// reopenForWriting changes a call with which GlusterFS itself opens a file again, for a brick that is new
// or has returned, from reading to reading and writing.
//
// NFS-Ganesha 4.3 creates files with the flags 0 (glusterfs_create_my_fd). A brick takes that for O_RDWR,
// but for O_RDONLY when it opens the file again, and then refuses each write of the file's creator.
func reopenForWriting(c call) {
	if c.program != fileProgram || c.procedure != procOpen || len(c.credentials) < 8 {
		return
	}
	const accessMode, readWrite = 3, 2
	pid, uid := c.credentials.word(), c.credentials.word()
	c.arguments.take(16) // the file's id
	if flags := c.arguments.take(4); pid == 0 && uid == 0 && len(flags) == 4 && flags[3]&accessMode == 0 {
		flags[3] |= readWrite
	}
}
