package zfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// Size limits of a stream of pool version 23.
const (
	oldMaxBlock = 128 << 10
	oldMaxBonus = 320
	maxObject   = 1 << 48
	maxOffset   = 1 << 56 // 64 PiB: larger than any zfs-fuse file, including holes
)

var errRecord = errors.New("damaged record")

// guard validates a stream for zfs-fuse and stops at the first implausible record. zfs-fuse verifies a
// stream's checksum only at its end and until then trusts every offset and length, so one flipped bit
// can crash the daemon, and with it every pool of the host. Newer versions verify each record
// themselves.
//
// guard inspects record headers in place in its buffer, so the data are neither copied again nor split
// into small writes. Splicing the payloads would gain nothing, because the daemon and the two zfs
// processes already saturate the CPUs.
type guard struct {
	from  io.Reader
	order binary.ByteOrder
	to    uint64 // the snapshot GUID that every record must name

	buf    []byte // read from the stream
	passed int    // bytes of buf that may go to zfs
	seen   int    // bytes of buf already checked; those after passed wait for the next record
	body   int64  // bytes of the current record's payload not read yet
	ended  bool
	err    error     // the error that ended reading
	freed  [2]uint64 // half-open range of the objects that the previous record frees
}

const (
	// guardBuffer is the size of the buffer, equal to the capacity of a pipe.
	guardBuffer = 1 << 20
	// gather is how much to collect before each write, since TLS delivers only 16 KiB at a time.
	gather = 256 << 10
)

func newGuard(head []byte, from io.Reader) *guard {
	first := firstRecord(head)
	return &guard{from: from, order: first.order, to: first.u64(40)}
}

// Read returns validated stream data. WriteTo is more efficient.
func (g *guard) Read(p []byte) (int, error) {
	for g.passed == 0 {
		if g.err != nil {
			return 0, g.err
		}
		g.err = g.readAndCheck()
	}
	n := copy(p, g.buf[:g.passed])
	g.drop(n)
	return n, nil
}

// WriteTo moves the whole stream to w, which io.Copy prefers to Read.
func (g *guard) WriteTo(w io.Writer) (total int64, err error) {
	for {
		if g.passed > 0 {
			n, err := w.Write(g.buf[:g.passed])
			total += int64(n)
			if err != nil {
				return total, err
			}
			g.drop(n)
		}
		switch {
		case g.err == nil:
			g.err = g.collect()
		case g.passed > 0: // write the data that arrived together with the error
		case errors.Is(g.err, io.EOF):
			return total, nil
		default:
			return total, g.err
		}
	}
}

// collect reads until gather bytes are ready to be written, the stream ends, or an error occurs.
func (g *guard) collect() error {
	for {
		if err := g.readAndCheck(); err != nil || g.passed >= gather || g.ended {
			return err
		}
	}
}

// drop removes the first n bytes, which have been passed on, from the buffer.
func (g *guard) drop(n int) {
	left := copy(g.buf, g.buf[n:])
	g.buf, g.passed, g.seen = g.buf[:left], g.passed-n, g.seen-n
}

// readAndCheck reads once from the stream and validates the new records. It returns io.EOF after the
// end record, and also if the stream ends between two records, in which case zfs itself reports the
// truncation.
func (g *guard) readAndCheck() error {
	if g.ended {
		return io.EOF
	}
	if g.buf == nil {
		g.buf = make([]byte, 0, guardBuffer)
	}
	n, err := g.from.Read(g.buf[len(g.buf):cap(g.buf)])
	g.buf = g.buf[:len(g.buf)+n]
	if jerr := g.checkBuffered(); jerr != nil {
		return jerr
	}
	if errors.Is(err, io.EOF) && (len(g.buf) > g.seen || g.body > 0) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// checkBuffered validates every complete record header in the buffer. A record that frees objects is
// withheld until the next record has been checked: if that one uses a freed object, the range is
// corrupt.
func (g *guard) checkBuffered() error {
	for !g.ended {
		if skip := min(g.body, int64(len(g.buf)-g.seen)); skip > 0 {
			g.seen, g.body = g.seen+int(skip), g.body-skip
			g.passed = g.seen
		}
		if g.body > 0 || len(g.buf)-g.seen < StreamHeadSize {
			return nil
		}
		if err := g.checkRecord(g.buf[g.seen : g.seen+StreamHeadSize]); err != nil {
			return err
		}
		g.passed = g.seen // release a withheld record, now that its successor is checked
		g.seen += StreamHeadSize
		if g.freed[1] == 0 || g.ended {
			g.passed = g.seen
		}
	}
	g.buf = g.buf[:g.seen] // discard data after the end record
	return nil
}

// checkRecord validates one record header against the stream's GUID and the previous record.
func (g *guard) checkRecord(head []byte) error {
	before := g.freed
	g.freed = [2]uint64{}
	body, guid, err := g.parseRecordHead(head)
	if err != nil {
		return err
	}
	if object := g.order.Uint64(head[8:]); !g.ended && object >= before[0] && object < before[1] {
		return fmt.Errorf("%w: object %d is freed and goes on", errRecord, object)
	}
	if guid != g.to || g.order.Uint32(head[4:]) != 0 {
		return fmt.Errorf("%w: it belongs to snapshot %d, the stream to %d", errRecord, guid, g.to)
	}
	g.body = body
	return nil
}

// parseRecordHead checks the fields of a record header, and returns the payload length and the
// snapshot GUID.
func (g *guard) parseRecordHead(head []byte) (body int64, guid uint64, err error) {
	u64 := func(at int) uint64 { return g.order.Uint64(head[at:]) }
	switch kind := g.order.Uint32(head); kind {
	case recordObject:
		block, bonus := g.order.Uint32(head[24:]), g.order.Uint32(head[28:])
		if !oldObject(u64(8)) || !oldBlock(uint64(block)) || bonus > oldMaxBonus {
			err = fmt.Errorf("%w: object %d of blocks of %d bytes and a bonus of %d", errRecord, u64(8), block, bonus)
		}
		return int64(bonus+7) &^ 7, u64(40), err
	case recordFreeObjects:
		g.freed = [2]uint64{u64(8), u64(8) + u64(16)}
		if u64(8) > maxObject || g.freed[1] <= g.freed[0] {
			err = fmt.Errorf("%w: %d objects from %d on are free", errRecord, u64(16), u64(8))
		}
		return 0, u64(24), err
	case recordWrite:
		offset, length := u64(24), u64(32)
		if !oldObject(u64(8)) || !oldBlock(length) || offset%max(length, 1) != 0 || offset > maxOffset {
			err = fmt.Errorf("%w: write of %d bytes at %d of object %d", errRecord, length, offset, u64(8))
		}
		return int64(min(length, oldMaxBlock)), u64(40), err
	case recordFree:
		if !oldObject(u64(8)) {
			err = fmt.Errorf("%w: free in object %d", errRecord, u64(8))
		}
		return 0, u64(32), err
	case recordEnd:
		g.ended = true
		return 0, u64(40), nil
	default:
		return 0, 0, fmt.Errorf("%w: of kind %d", errRecord, kind)
	}
}

func oldObject(n uint64) bool { return n > 0 && n <= maxObject }

// oldBlock reports whether n is a valid block size in pool version 23.
func oldBlock(n uint64) bool { return n >= 512 && n <= oldMaxBlock && n%512 == 0 }
