package memzfs

import (
	"cmp"
	"context"
	"hash/fnv"
	"iter"
	"slices"
	"strconv"

	"tarn/zfs"
)

// bystander is a file that each filesystem has beside its content, and that only a comparison reads. It is written with the
// first content, and overwritten with the first after a change of recordsize. So it meets the fault that zfs.Blocks describes.
type bystander struct {
	// Grown is its block size, or 0 before the first write.
	Grown uint32
	// Large means that the filesystem, or a sender of its streams, has had blocks above 128 KiB.
	Large bool
	// Spoiled means that its bytes are wrong. No increment mends that.
	Spoiled bool
}

const (
	contentObject, bystanderObject = 1, 2
	bystanderSize                  = 512 << 10
)

func (b bystander) shape() zfs.Shape {
	switch b.Grown {
	case 0:
		return zfs.ShapeEmpty
	case bystanderSize:
		return zfs.ShapeOneBlock
	}
	return zfs.ShapeBlocks
}

// overwriteBystander gives it the blocks that recordsize allows, if it is due.
func (h *Host) overwriteBystander(d *dataset) {
	if d.file.Grown != 0 && !d.resized {
		return
	}
	d.resized = false
	size, _ := strconv.ParseUint(h.property(d, zfs.PropRecordSize).Value, 10, 32)
	d.file.Grown = max(d.file.Grown, min(uint32(size), bystanderSize))
	d.file.Large = d.file.Large || d.file.Grown > zfs.DefaultRecordSize
}

// after returns the bystander that a stream leaves, as OpenZFS 2.3 does.
func (b bystander) after(head header) (_ bystander, refused bool) {
	sent := head.File
	b.Large = b.Large || sent.Large
	switch {
	case head.From == 0:
		return sent, false
	case head.Fit != "" || b.Grown == 0 || b.Grown == sent.Grown:
		b.Grown = sent.Grown
	case b.shape() == zfs.ShapeOneBlock:
		b.Grown, b.Spoiled = sent.Grown, true
	}
	return b, b.Grown > sent.Grown
}

// learn tells a receiver what a stream shows about block sizes.
func learn(req zfs.ReceiveRequest, head header) error {
	shown := zfs.Blocks{Mixed: head.From != 0 && req.Blocks.Outgrown(head.File.Grown), Large: head.File.Large}
	if head.File.shape() == zfs.ShapeBlocks {
		shown.Smallest = head.File.Grown
	}
	now := req.Blocks.With(shown)
	if req.Learned == nil || head.Fit != "" || now == req.Blocks {
		return nil
	}
	return req.Learned(now)
}

// SpoilNextReceive lets the next receive succeed with the right GUID, and leave wrong bytes in a file.
func (h *Host) SpoilNextReceive() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.spoils = true
}

// SetDigestsEndless lets each call of Digests last until its context ends.
func (h *Host) SetDigestsEndless(endless bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endless = endless
}

// Digests yields the digests of a snapshot's content, and of the file that a receive can spoil.
func (h *Host) Digests(ctx context.Context, req zfs.DigestRequest) iter.Seq2[zfs.Digest, error] {
	return func(yield func(zfs.Digest, error) bool) {
		var data []byte
		var file bystander
		var endless bool
		full := req.Snapshot.FullName()
		err := h.do(ctx, "digest", full, func() error {
			s, err := h.snapshotNamed("send", full)
			switch {
			case err != nil || s.guid != req.Snapshot.GUID:
				return fail("send", full, zfs.ErrNotExist)
			case req.Raw != (s.of.secret != nil):
				return fail("send", full, zfs.ErrUnsupported)
			}
			data, file, endless = s.data, s.file, h.endless
			return nil
		})
		if err == nil && endless {
			<-ctx.Done()
		}
		if err == nil {
			err = cmp.Or(req.Read(len(data)), ctx.Err())
		}
		if err != nil {
			yield(zfs.Digest{}, err)
			return
		}
		sum := fnv.New64a()
		sum.Write(data)
		second := zfs.Digest{Object: bystanderObject, Block: file.Grown, Shape: file.shape()}
		if file.Spoiled {
			second.Sum = 1
		}
		_ = yield(zfs.Digest{Object: contentObject, Sum: sum.Sum64()}, nil) && yield(second, nil)
	}
}

// Paths names the two objects that each filesystem has.
func (h *Host) Paths(ctx context.Context, name string, objects []uint64) (found []string, err error) {
	err = h.do(ctx, "find files", name, func() error {
		for object, path := range []string{contentObject: "/content", bystanderObject: "/bystander"} {
			if slices.Contains(objects, uint64(object)) {
				found = append(found, path)
			}
		}
		_, err := h.get("find files", name)
		return err
	})
	return found, err
}
