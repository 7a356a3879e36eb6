package raftfsm

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"iter"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// snapshotFormat is the layout of a snapshot: a header and records, each after its
// length as a uvarint; a zero length; the SHA-256 of all that.
const snapshotFormat = 1

// Snapshot captures the present state in constant time; Persist writes it while
// later entries are applied.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.Halted(); err != nil {
		return nil, fmt.Errorf("take snapshot: %w", err)
	}
	return &snapshot{s: f.published.Load()}, nil
}

type snapshot struct{ s *state }

// Persist streams the state into sink. Equal states make equal bytes.
func (p *snapshot) Persist(sink raft.SnapshotSink) (err error) {
	defer func() {
		if err != nil {
			_ = sink.Cancel()
		}
	}()
	if err := p.s.write(sink); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	if err := sink.Close(); err != nil {
		return fmt.Errorf("close snapshot: %w", err)
	}
	return nil
}

// Release implements raft.FSMSnapshot; an immutable state needs none.
func (p *snapshot) Release() {}

// WriteTo writes the view in the format of a snapshot, for backups. Concurrent use is safe.
func (v *View) WriteTo(w io.Writer) (int64, error) {
	c := &counter{w: w}
	err := v.write(c)
	return c.n, err
}

type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

func (s *state) header() *raftv1.SnapshotHeader {
	h := &raftv1.SnapshotHeader{
		Format: snapshotFormat, Index: s.index, Hash: s.hash[:],
		MinCommandVersion: s.minVersion, ClusterId: s.clusterID,
	}
	if !s.lastTime.IsZero() {
		h.LastTime = timestamppb.New(s.lastTime)
	}
	if s.leaseWait != 0 {
		h.LeaseWait = durationpb.New(s.leaseWait)
	}
	return h
}

func (s *state) write(w io.Writer) error {
	out := newFrameWriter(w)
	if err := out.frame(s.header()); err != nil {
		return err
	}
	for rec := range s.records() {
		if err := out.frame(rec); err != nil {
			return err
		}
	}
	return out.finish()
}

// records yields every record that is not derived, in the order of recordKinds. It reuses one
// SnapshotRecord for all of them.
func (s *state) records() iter.Seq[*raftv1.SnapshotRecord] {
	return func(yield func(*raftv1.SnapshotRecord) bool) {
		rec := &raftv1.SnapshotRecord{}
		wrap := func(record proto.Message) bool {
			putRecord(rec, record)
			return yield(rec)
		}
		for _, kind := range recordKinds {
			if !kind.each(s, wrap) {
				return
			}
		}
	}
}

// frameWriter writes length-prefixed messages and computes their checksum.
type frameWriter struct {
	out *bufio.Writer
	sum hash.Hash
	buf []byte
	opt proto.MarshalOptions
}

// bufferSize of the file I/O of snapshots, in bytes.
const bufferSize = 1 << 20

func newFrameWriter(w io.Writer) *frameWriter {
	sum := sha256.New()
	return &frameWriter{
		out: bufio.NewWriterSize(w, bufferSize), sum: sum,
		opt: proto.MarshalOptions{Deterministic: true},
	}
}

func (f *frameWriter) frame(m proto.Message) error {
	f.buf = binary.AppendUvarint(f.buf[:0], uint64(f.opt.Size(m)))
	cached := f.opt
	cached.UseCachedSize = true
	var err error
	if f.buf, err = cached.MarshalAppend(f.buf, m); err != nil {
		return fmt.Errorf("encode record: %w", err)
	}
	return f.write(f.buf)
}

func (f *frameWriter) write(b []byte) error {
	f.sum.Write(b)
	_, err := f.out.Write(b)
	return err
}

func (f *frameWriter) finish() error {
	if err := f.write([]byte{0}); err != nil {
		return err
	}
	if _, err := f.out.Write(f.sum.Sum(nil)); err != nil {
		return err
	}
	return f.out.Flush()
}
