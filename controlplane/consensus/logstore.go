package consensus

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// failOnce refuses all writes after the first failed one. After a failed fsync the content of the disk
// is unknown, and a later successful one proves nothing.
type failOnce struct {
	limit  time.Duration
	report func(error)

	mu  sync.Mutex
	err error
}

// do runs one write, and reports a failure. It also reports a write that hangs: raft's leader would
// keep sending heartbeats, so that no other server would be elected (raft#503).
func (f *failOnce) do(write func() error) error {
	f.mu.Lock()
	err := f.err
	f.mu.Unlock()
	if err != nil {
		return err
	}
	timer := time.AfterFunc(f.limit, func() { f.report(ErrStoreStuck) })
	defer timer.Stop()
	if err := write(); err != nil {
		return f.fail(err)
	}
	return nil
}

func (f *failOnce) fail(err error) error {
	err = fmt.Errorf("%w: %w", ErrStoreFailed, err)
	f.mu.Lock()
	f.err = err
	f.mu.Unlock()
	f.report(err)
	return err
}

// guardedLog stops the node when a write to the log fails or hangs. Left to raft, a follower would
// continue without a log, and a leader would step down and be elected again.
type guardedLog struct {
	raft.LogStore
	once *failOnce
}

// StoreLog implements raft.LogStore.
func (g guardedLog) StoreLog(l *raft.Log) error { return g.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (g guardedLog) StoreLogs(logs []*raft.Log) error {
	return g.once.do(func() error { return g.LogStore.StoreLogs(logs) })
}

// DeleteRange implements raft.LogStore.
func (g guardedLog) DeleteRange(first, last uint64) error {
	return g.once.do(func() error { return g.LogStore.DeleteRange(first, last) })
}

// guardedStable is like guardedLog, for the term and the vote. raft panics when it cannot save its
// term, which would kill the process before the cause is logged. So while raft runs, SetUint64 ends
// the calling goroutine instead of returning that error.
type guardedStable struct {
	raft.StableStore
	once *failOnce
	// runs is set once raft has started its goroutines.
	runs *atomic.Bool
}

// Set implements raft.StableStore.
func (g guardedStable) Set(key, val []byte) error {
	return g.once.do(func() error { return g.StableStore.Set(key, val) })
}

// SetUint64 implements raft.StableStore.
func (g guardedStable) SetUint64(key []byte, val uint64) error {
	err := g.once.do(func() error { return g.StableStore.SetUint64(key, val) })
	if err != nil && string(key) == stableTerm && g.runs.Load() {
		runtime.Goexit()
	}
	return err
}

// sealedLog adds a checksum to each entry on disk. bbolt's pages have none, and the overflow pages of
// a long entry do not even have a header, so zeroed pages would pass for a command.
type sealedLog struct{ raft.LogStore }

// sealMark is the first byte of a checksum in Log.Extensions, which tarn uses for nothing else.
const sealMark = 0x7a

const sealSize = 1 + crc32.Size

// StoreLog implements raft.LogStore.
func (s sealedLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. It adds the checksums to copies, since the entries belong to
// raft.
func (s sealedLog) StoreLogs(logs []*raft.Log) error {
	sealed := make([]raft.Log, len(logs))
	pointers := make([]*raft.Log, len(logs))
	for i, l := range logs {
		sealed[i] = *l
		sealed[i].Extensions = seal(l)
		pointers[i] = &sealed[i]
	}
	return s.LogStore.StoreLogs(pointers)
}

// GetLog implements raft.LogStore. It verifies the checksum, except of old entries that have none.
func (s sealedLog) GetLog(index uint64, l *raft.Log) error {
	if err := s.LogStore.GetLog(index, l); err != nil {
		return err
	}
	if l.Index != index {
		return fmt.Errorf("%w: entry %d is in the place of entry %d", ErrTorn, l.Index, index)
	}
	if len(l.Extensions) == 0 {
		return nil
	}
	if string(l.Extensions) != string(seal(l)) {
		return fmt.Errorf("%w: entry %d has the wrong checksum", ErrTorn, index)
	}
	l.Extensions = nil
	return nil
}

// IsMonotonic implements raft.MonotonicLogStore.
func (s sealedLog) IsMonotonic() bool {
	m, ok := s.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

func seal(l *raft.Log) []byte {
	var head [17]byte
	binary.BigEndian.PutUint64(head[:8], l.Index)
	binary.BigEndian.PutUint64(head[8:16], l.Term)
	head[16] = byte(l.Type)
	table := crc32.MakeTable(crc32.Castagnoli)
	sum := crc32.Update(crc32.Checksum(head[:], table), table, l.Data)
	out := make([]byte, sealSize)
	out[0] = sealMark
	binary.BigEndian.PutUint32(out[1:], sum)
	return out
}
