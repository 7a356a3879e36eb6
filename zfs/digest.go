package zfs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"strings"
)

// Digest stands for one object of a snapshot: a file, a directory, the data of a volume, or a table of the filesystem. Send and
// receive keep the numbers of objects, so two copies of a snapshot are equal if their lists of digests are.
type Digest struct {
	Object uint64
	// Sum covers content and attributes. It depends neither on compression and block size, nor on whether zeros are holes.
	Sum uint64
	// Block and Shape describe a file, unless the digest is raw.
	Block uint32
	Shape Shape
}

// Shape says how many blocks a file has.
type Shape uint8

// Shapes. They are sent to other hosts, so their values stay.
const (
	ShapeEmpty Shape = iota
	ShapeOneBlock
	ShapeBlocks
)

// Likeness is the result of comparing the digests of one object.
type Likeness int

// Likenesses, from the best to the worst.
const (
	Same Likeness = iota
	// OtherBlocks: the data are equal, and the copy takes its source's increments without harm.
	OtherBlocks
	// UnsafeBlocks: the data are equal, but an increment would empty the copy's file or be refused. See Blocks.
	UnsafeBlocks
	Different
)

// Like compares the digest of a copy with that of its source.
func (d Digest) Like(source Digest) Likeness {
	switch {
	case d.Sum != source.Sum:
		return Different
	case d.Block == source.Block:
		return Same
	case d.Shape == ShapeEmpty, d.Shape == ShapeBlocks && d.Block < source.Block:
		return OtherBlocks
	}
	return UnsafeBlocks
}

// DigestRequest asks for the digests of a snapshot.
type DigestRequest struct {
	// Snapshot has to have the same GUID when it is read.
	Snapshot Version
	// Raw digests cover the blocks of an encrypted dataset as they are stored, and need no key.
	Raw bool
	// Read is called with the size of each piece that has been read. It may wait, and its error ends the reading.
	Read func(n int) error
}

// Digests reads a whole snapshot, and yields the digests of its objects in the order of their numbers. An error ends the list.
// It is ErrUnreadable if the pool is in order and cannot deliver some data, and ErrUnsupported if this version of tarn or of
// ZFS cannot read the snapshot in that way.
func (h *Host) Digests(ctx context.Context, req DigestRequest) iter.Seq2[Digest, error] {
	return func(yield func(Digest, error) bool) {
		stream, err := h.sendWhole(ctx, req)
		if err == nil {
			watched := req // the daemon of zfs-fuse goes on sending when its command is killed
			watched.Read = func(n int) error { return cmp.Or(req.Read(n), ctx.Err()) }
			err = digestStream(stream, watched, func(d Digest) bool { return yield(d, nil) })
			if closeErr := stream.Close(); closeErr != nil && errors.Is(err, io.ErrUnexpectedEOF) {
				err = closeErr
			}
		}
		if err != nil {
			yield(Digest{}, h.digestError(ctx, req, err))
		}
	}
}

// sendWhole starts the stream that Digests reads. With -L it has the true block sizes.
func (h *Host) sendWhole(ctx context.Context, req DigestRequest) (Stream, error) {
	v := req.Snapshot
	d, err := h.Dataset(ctx, v.Dataset)
	switch {
	case err != nil:
		return nil, err
	case req.Raw || !d.Encrypted:
	case !h.build.decryptingSends:
		return nil, &Error{Op: "send", Object: v.FullName(), Class: ErrUnsupported, Text: "this version can damage a dataset that it decrypts for a stream", Next: "upgrade OpenZFS to 2.2.8 or 2.3.3"}
	case !d.KeyLoaded:
		return nil, &Error{Op: "send", Object: v.FullName(), Class: ErrKey, Next: "zfs load-key " + d.EncryptionRoot}
	}
	return h.Send(ctx, SendRequest{Dataset: v.Dataset, To: v.Name, Flags: StreamFlags{Raw: req.Raw, LargeBlocks: !req.Raw && h.build.largeBlocks}})
}

// digestError classifies the failure of Digests. A pool that has lost its disks gives the same message as a bad block.
func (h *Host) digestError(ctx context.Context, req DigestRequest, err error) error {
	failed := &Error{Op: "send", Object: req.Snapshot.FullName(), Text: err.Error()}
	told, ok := errors.AsType[*Error](err)
	switch {
	case ctx.Err() != nil:
		failed.Class, failed.Text = ctx.Err(), ""
	case errors.Is(err, io.ErrUnexpectedEOF):
		failed.Class = ErrStreamTruncated
	case !ok || !strings.Contains(told.Text, "Input/output error") && !strings.Contains(told.Text, "I/O error"):
		return err
	case h.isUsable(ctx, poolOf(failed.Object)):
		failed.Class, failed.Text = ErrUnreadable, told.Text
	default:
		failed.Class, failed.Text = ErrPoolUnavailable, told.Text
	}
	return failed
}

// isUsable reports whether a pool is known to have all its data within reach.
func (h *Host) isUsable(ctx context.Context, pool string) bool {
	out, err := h.output(ctx, invocation{op: "list", object: pool, pool: true, args: []string{"list", "-H", "-o", "health", pool}})
	health := strings.TrimSpace(string(out))
	return err == nil && (health == "ONLINE" || health == "DEGRADED")
}
