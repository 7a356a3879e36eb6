package zfs

import "math"

// Blocks is what a receiver knows about the block sizes of its files.
//
// A file that is overwritten after recordsize was raised gets larger blocks, but a receiver keeps the size that it has. That
// does no harm until this receiver sends an increment to a dataset with the larger blocks. OpenZFS then empties the file there
// without an error, or refuses the stream as invalid (receive_handle_existing_object, before its commit faf1d667af).
type Blocks struct {
	// Smallest is the smallest block size of a file with several blocks, or 0 if there has been none.
	Smallest uint32 `json:"smallest,omitempty"`
	// Mixed means that a file may have smaller blocks than in another copy of the same snapshot.
	Mixed bool `json:"mixed,omitempty"`
	// Large means that a stream has announced blocks above DefaultRecordSize. A dataset that has any refuses all other streams.
	Large bool `json:"large,omitempty"`
}

// DefaultRecordSize is also the largest block size without the feature large_blocks.
const DefaultRecordSize = 128 << 10

// With returns what is known once other is known, too.
func (b Blocks) With(other Blocks) Blocks {
	if b.Smallest == 0 || other.Smallest != 0 && other.Smallest < b.Smallest {
		b.Smallest = other.Smallest
	}
	b.Mixed, b.Large = b.Mixed || other.Mixed, b.Large || other.Large
	return b
}

// Outgrown reports whether a file may keep its blocks when an increment asks for blocks of this size.
func (b Blocks) Outgrown(size uint32) bool { return b.Smallest != 0 && size > b.Smallest }

// blockWatch learns Blocks from the records of a stream, on its way into zfs receive. A nil blockWatch watches nothing.
type blockWatch struct {
	known              Blocks
	learned            func(Blocks) error
	incremental, large bool

	record recordHead
	filled int    // bytes of record that have arrived
	unseen uint64 // bytes before the next record
	file   uint32 // fileBlock of the record before
}

// newBlockWatch returns the watch for a stream that begins with head. Raw streams need none: their receiver takes each size.
func newBlockWatch(req ReceiveRequest, header StreamHeader, head []byte) *blockWatch {
	if req.Learned == nil || header.Flags.Raw || header.Volume {
		return nil
	}
	w := &blockWatch{known: req.Blocks, learned: req.Learned, record: firstRecord(head)}
	w.incremental, w.large = header.FromGUID != 0, header.Flags.LargeBlocks
	w.unseen = StreamHeadSize + w.record.firstPayload()
	return w
}

// blind returns how many of the next bytes may pass without a call of see.
func (w *blockWatch) blind() int {
	if w == nil {
		return math.MaxInt
	}
	return int(min(w.unseen, math.MaxInt))
}

// passed counts bytes that have passed unseen.
func (w *blockWatch) passed(n int) {
	if w != nil {
		w.unseen -= uint64(n)
	}
}

// see reads the next bytes of the stream.
func (w *blockWatch) see(p []byte) error {
	for len(p) > w.blind() {
		p = p[w.unseen:]
		n := copy(w.record.bytes[w.filled:], p)
		p, w.filled, w.unseen = p[n:], w.filled+n, 0
		if w.filled < StreamHeadSize {
			return nil
		}
		w.filled = 0
		if now := w.known.With(w.read()); now != w.known {
			if err := w.learned(now); err != nil {
				return err
			}
			w.known = now
		}
	}
	w.passed(len(p))
	return nil
}

// read returns what the current record shows.
func (w *blockWatch) read() (shown Blocks) {
	var known bool
	if w.unseen, known = w.record.payload(); !known {
		w.unseen = math.MaxUint64
		return Blocks{Mixed: true}
	}
	if w.record.endsAfter(w.file) {
		shown.Smallest = w.file
	}
	w.file = w.record.fileBlock()
	shown.Mixed, shown.Large = w.incremental && w.known.Outgrown(w.file), w.large
	return shown
}
