package zfs

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
)

const (
	// sector is the smallest block. Sectors of zeros are left out of a sum, so that they equal a hole.
	sector = 512
	// digestPiece is the most that is hashed at once. It is a multiple of sector.
	digestPiece = 128 << 10
	// largestBlock is SPA_MAXBLOCKSIZE.
	largestBlock = 16 << 20
	// objectsPerBlock is the number of objects in a block of dnodes. zfs-fuse describes them all before it sends their data.
	objectsPerBlock = 32
)

var zeroSector [sector]byte

// digester turns a full stream into digests.
type digester struct {
	in     *bufio.Reader
	req    DigestRequest
	yield  func(Digest) bool
	record recordHead

	open []objectSum // the objects that may get more data, all of one block of dnodes
	last uint64      // the newest object
	file uint32      // fileBlock of the record before
}

// objectSum is a digest in the making.
type objectSum struct {
	Digest
	sum    xxhash.Digest
	next   uint64 // the offset after the last block
	hashed uint64 // the offset after the last sector in sum
}

var errEnough = errors.New("no more digests are wanted")

// digestStream calls yield with the digest of each object in a full stream, until that returns false.
func digestStream(stream io.Reader, req DigestRequest, yield func(Digest) bool) error {
	d := &digester{in: bufio.NewReaderSize(stream, 4*digestPiece), req: req, yield: yield}
	err := d.begin()
	for err == nil && d.record.kind() != recordEnd {
		if err = d.take(StreamHeadSize, func(p []byte) { copy(d.record.bytes[:], p) }); err == nil {
			err = d.add()
		}
	}
	return Ignore(err, errEnough)
}

func (d *digester) unknown(format string, args ...any) error {
	return &Error{Op: "send", Object: d.req.Snapshot.FullName(), Class: ErrUnsupported, Text: "its stream has " + fmt.Sprintf(format, args...)}
}

// take passes the next length bytes to use, in pieces.
func (d *digester) take(length uint64, use func([]byte)) error {
	for length > 0 {
		p, err := d.in.Peek(int(min(length, digestPiece)))
		if errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		use(p)
		length -= uint64(len(p))
		_, _ = d.in.Discard(len(p)) // they are in the buffer
		if err := d.req.Read(len(p)); err != nil {
			return err
		}
	}
	return nil
}

// begin reads the first record, and checks that the stream is the one that was asked for.
func (d *digester) begin() error {
	if err := d.take(StreamHeadSize, func(p []byte) { d.record = firstRecord(p) }); err != nil {
		return err
	}
	header, err := ParseStreamHeader(d.record.bytes[:])
	switch {
	case err != nil:
		return d.unknown("an unknown beginning: %v", err)
	case header.ToGUID != d.req.Snapshot.GUID:
		return &Error{Op: "send", Object: d.req.Snapshot.FullName(), Class: ErrNotExist, Text: "another snapshot has that name now"}
	case d.record.order != binary.LittleEndian: // attributes and directories are in the sender's order
		return d.unknown("big-endian numbers")
	case header.FromGUID != 0 || header.Resuming || header.compound:
		return d.unknown("not one whole snapshot")
	case header.Flags.Raw != d.req.Raw:
		return d.unknown("another kind of encryption than the other copy")
	}
	return d.take(d.record.firstPayload(), func([]byte) {})
}

// closeBefore yields the digests of the open objects with lower numbers.
func (d *digester) closeBefore(object uint64) error {
	for len(d.open) > 0 && d.open[0].Object < object {
		o := &d.open[0]
		if o.Sum = o.sum.Sum64(); !d.yield(o.Digest) {
			return errEnough
		}
		d.open = slices.Delete(d.open, 0, 1)
	}
	return nil
}

// add reads the payload of the current record into the sum of its object.
func (d *digester) add() error {
	r := &d.record
	if d.file != 0 && r.endsAfter(d.file) && !d.req.Raw {
		d.open[len(d.open)-1].Shape = ShapeBlocks
	}
	d.file = r.fileBlock()
	length, _ := r.payload()
	if length > largestBlock {
		return d.unknown("a record of %d bytes", length)
	}
	switch r.kind() {
	case recordFree, recordFreeObjects, recordObjectRange:
		return nil
	case recordEnd:
		return d.closeBefore(math.MaxUint64)
	case recordObject:
		return d.addObject(length)
	case recordWrite, recordSpill:
		return d.addBlock(length)
	}
	return d.unknown("a record of kind %d", r.kind())
}

// addObject begins the sum of an object with its type and its bonus buffer, which holds a file's attributes.
func (d *digester) addObject(length uint64) error {
	r := &d.record
	if r.object() <= d.last || r.object() > maxObject {
		return d.unknown("object %d after object %d", r.object(), d.last)
	}
	d.last = r.object()
	if err := d.closeBefore(d.last - d.last%objectsPerBlock); err != nil {
		return err
	}
	d.open = append(d.open, objectSum{Digest: Digest{Object: d.last}})
	o := &d.open[len(d.open)-1]
	o.sum.Reset()
	o.hash(r.bytes[16:24]) // the types of object and bonus buffer
	o.hash(r.bytes[28:32]) // the length of that
	if d.req.Raw {
		// The structure of an encrypted object is authenticated, too.
		o.hash(r.bytes[24:35])
		o.hash(r.bytes[48:51])
		o.hash(r.bytes[56:64])
		return d.take(length, o.hash)
	}
	o.Block = r.fileBlock()
	used := min(r.u32(28), length)
	if err := d.take(used, o.hash); err != nil {
		return err
	}
	return d.take(length-used, func([]byte) {})
}

// addBlock adds a block of data, or the spill block with the attributes that do not fit into the bonus buffer.
func (d *digester) addBlock(length uint64) error {
	const spillOffset = 1 << 63 // after all data
	r := &d.record
	if err := d.closeBefore(r.object()); err != nil {
		return err
	}
	if len(d.open) == 0 || d.open[0].Object != r.object() {
		return d.unknown("data of object %d after object %d", r.object(), d.last)
	}
	// The seal is a raw block's salt, initialization vector and authentication code.
	o, offset, compression, seal := &d.open[0], r.u64(24), r.bytes[50:51], r.bytes[104:140]
	if r.kind() == recordSpill {
		offset, compression, seal = spillOffset, r.bytes[33:34], r.bytes[48:84]
	} else if o.Block != 0 {
		o.Shape = max(o.Shape, ShapeOneBlock)
	}
	switch {
	case offset < o.next || (offset|length)%sector != 0:
		return d.unknown("%d bytes at %d of object %d, after offset %d", length, offset, o.Object, o.next)
	case d.req.Raw:
		o.hashNumber(offset)
		o.hash(compression)
		o.hash(seal)
	case compression[0] != 0:
		return d.unknown("a compressed block")
	}
	o.next = offset
	return d.take(length, o.addData)
}

// addData adds the sectors that are not zero, with their offsets.
func (o *objectSum) addData(p []byte) {
	for len(p) > 0 {
		zeros := run(p, true)
		data := run(p[zeros:], false)
		if o.next += uint64(zeros); data > 0 {
			if o.next != o.hashed {
				o.hashNumber(o.next)
			}
			o.hash(p[zeros : zeros+data])
			o.next += uint64(data)
			o.hashed = o.next
		}
		p = p[zeros+data:]
	}
}

// run returns the length of the sectors at the beginning of p that all are, or all are not, zero.
func run(p []byte, zero bool) (n int) {
	for n < len(p) && bytes.Equal(p[n:n+sector], zeroSector[:]) == zero {
		n += sector
	}
	return n
}

func (o *objectSum) hash(p []byte) { _, _ = o.sum.Write(p) } // never fails

func (o *objectSum) hashNumber(n uint64) {
	var p [8]byte
	binary.LittleEndian.PutUint64(p[:], n)
	o.hash(p[:])
}
