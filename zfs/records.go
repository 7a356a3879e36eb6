package zfs

import (
	"cmp"
	"encoding/binary"
)

// The kinds of records in a stream, from OpenZFS' include/sys/zfs_ioctl.h. Pool version 23 has those up to recordEnd.
const (
	recordObject      = 1
	recordFreeObjects = 2
	recordWrite       = 3
	recordFree        = 4
	recordEnd         = 5
	recordSpill       = 7
	recordEmbedded    = 8
	recordObjectRange = 9 // precedes the objects of a raw stream
)

// objectFile is the type of the object that holds a file's content (DMU_OT_PLAIN_FILE_CONTENTS).
const objectFile = 19

// recordHead is the part of a record before its payload (struct dmu_replay_record).
type recordHead struct {
	bytes [StreamHeadSize]byte
	order binary.ByteOrder
}

// firstRecord returns the record that a stream begins with, and that sets the byte order of all others.
func firstRecord(head []byte) recordHead {
	r := recordHead{order: binary.LittleEndian}
	copy(r.bytes[:], head)
	if r.u64(8) != streamMagic {
		r.order = binary.BigEndian
	}
	return r
}

func (r *recordHead) u32(at int) uint64 { return uint64(r.order.Uint32(r.bytes[at:])) }
func (r *recordHead) u64(at int) uint64 { return r.order.Uint64(r.bytes[at:]) }

func (r *recordHead) kind() uint64   { return r.u32(0) }
func (r *recordHead) object() uint64 { return r.u64(8) }

// firstPayload returns the length of the payload of a stream's first record.
func (r *recordHead) firstPayload() uint64 { return r.u32(4) }

// payload returns the length of the payload of any later record. known is false for a kind that tarn's streams never have.
func (r *recordHead) payload() (length uint64, known bool) {
	switch r.kind() {
	case recordObject: // the bonus buffer, which a raw stream has whole
		return cmp.Or(r.u32(36), padded(r.u32(28))), true
	case recordWrite:
		if compression := r.bytes[50]; compression != 0 {
			return r.u64(96), true
		}
		return r.u64(32), true
	case recordSpill:
		return cmp.Or(r.u64(40), r.u64(16)), true
	case recordEmbedded:
		return padded(r.u32(52)), true
	case recordFree, recordFreeObjects, recordObjectRange, recordEnd:
		return 0, true
	}
	return 0, false
}

func padded(length uint64) uint64 { return (length + 7) &^ 7 }

// fileBlock returns the block size of the file that the record describes, or 0 if it describes none.
func (r *recordHead) fileBlock() uint32 {
	if r.kind() != recordObject || r.u32(16) != objectFile {
		return 0
	}
	return uint32(r.u32(24))
}

// endsAfter reports whether the record says that its object goes on after an offset. Such a record follows that of each object.
func (r *recordHead) endsAfter(offset uint32) bool {
	const toTheEnd = 1<<64 - 1
	return r.kind() == recordFree && r.u64(24) == toTheEnd && r.u64(16) > uint64(offset)
}
