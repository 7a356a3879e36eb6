package verify

import (
	"errors"
	"io"
	"iter"

	"tarn/internal/compared"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Finding is the outcome of a comparison that was completed.
type Finding struct {
	Result tarnv1.ComparisonResult
	// Count is the number of objects that Result is about, and Objects has the first of them.
	Count   int64
	Objects []uint64
	// Blocks describes the copy.
	Blocks zfs.Blocks
}

// Compare merges the digests of a copy with those of its source, in constant memory. next returns the source's next digest, and
// io.EOF only after a complete list.
func Compare(own iter.Seq2[zfs.Digest, error], next func() (zfs.Digest, error)) (Finding, error) {
	m := merge{next: next, found: Finding{Result: tarnv1.ComparisonResult_COMPARISON_RESULT_EQUAL}}
	for d, err := range own {
		if errors.Is(err, zfs.ErrUnreadable) {
			return Finding{Result: tarnv1.ComparisonResult_COMPARISON_RESULT_UNREADABLE}, nil
		}
		if err == nil {
			err = m.take(d)
		}
		if err != nil {
			return Finding{}, err
		}
	}
	for m.advance() {
		m.note(m.source.Object, zfs.Different)
		m.source = zfs.Digest{}
	}
	return m.found, zfs.Ignore(m.err, io.EOF)
}

type merge struct {
	next   func() (zfs.Digest, error)
	source zfs.Digest // the first that has not been matched; Object is 0 if it has yet to be read
	err    error      // of next
	found  Finding
}

// advance reports whether the source has another digest.
func (m *merge) advance() bool {
	if m.source.Object == 0 && m.err == nil {
		m.source, m.err = m.next()
	}
	return m.err == nil
}

// take matches the copy's next digest.
func (m *merge) take(own zfs.Digest) error {
	if own.Shape == zfs.ShapeBlocks {
		m.found.Blocks = m.found.Blocks.With(zfs.Blocks{Smallest: own.Block})
	}
	for m.advance() && m.source.Object < own.Object {
		m.note(m.source.Object, zfs.Different)
		m.source = zfs.Digest{}
	}
	if m.err != nil || m.source.Object > own.Object {
		m.note(own.Object, zfs.Different)
		return zfs.Ignore(m.err, io.EOF)
	}
	m.note(own.Object, own.Like(m.source))
	m.source = zfs.Digest{}
	return nil
}

// note counts an object. Objects that differ displace those with unsafe blocks.
func (m *merge) note(object uint64, like zfs.Likeness) {
	const different, unsafe = tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT, tarnv1.ComparisonResult_COMPARISON_RESULT_UNSAFE_BLOCKS
	f := &m.found
	switch {
	case like == zfs.Different && f.Result != different:
		f.Result, f.Count, f.Objects = different, 0, nil
	case like == zfs.Different:
	case like == zfs.UnsafeBlocks && f.Result != different:
		f.Result = unsafe
	default:
		f.Blocks.Mixed = f.Blocks.Mixed || like != zfs.Same
		return
	}
	if f.Count++; f.Count <= compared.MaxObjects {
		f.Objects = append(f.Objects, object)
	}
}
