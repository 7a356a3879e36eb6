package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"tarn/internal/durable"
)

const (
	packFull  = 256 << 20 // a pack beyond this takes no further batch
	flushStep = 8 << 20   // write-back starts this early, so that the sync at the end is short
)

// loc is the position of a chunk in a pack file.
type loc struct {
	pack uint32
	off  int64
	len  int
}

// packs manages the files that hold the chunks. Each writer has exclusive use of one pack.
type packs struct {
	dir string

	mu   sync.Mutex
	free map[uint32]int64 // committed size of each pack that has no writer
	next uint32
}

func (p *packs) path(id uint32) string { return filepath.Join(p.dir, packName(id)) }

func packName(id uint32) string { return fmt.Sprintf("%08d.pack", id) }

// openPacks truncates the pack files to their committed sizes, and removes packs that were never
// committed.
func openPacks(dir string, sizes map[uint32]int64) (*packs, error) {
	p := &packs{dir: dir, free: sizes, next: 1}
	list, err := os.ReadDir(dir)
	for _, e := range list {
		n, notOurs := strconv.ParseUint(strings.TrimSuffix(e.Name(), ".pack"), 10, 32)
		if notOurs != nil {
			continue
		}
		if size, known := sizes[uint32(n)]; known {
			err = errors.Join(err, os.Truncate(p.path(uint32(n)), size))
		} else {
			err = errors.Join(err, os.Remove(p.path(uint32(n))))
		}
	}
	for id := range sizes {
		p.next = max(p.next, id+1)
	}
	return p, err
}

func (p *packs) read(at loc, buf []byte) error {
	f, err := os.Open(p.path(at.pack))
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // read only
	_, err = f.ReadAt(buf, at.off)
	return err
}

// punch frees the space of dead chunks by punching holes. It ignores errors: without holes the space
// is freed when the whole pack is removed.
func (p *packs) punch(list []loc) {
	for _, at := range list {
		f, err := os.OpenFile(p.path(at.pack), os.O_WRONLY, 0)
		if err != nil {
			continue
		}
		_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at.off, int64(at.len))
		_ = f.Close()
	}
}

// retire takes a pack out of use and reports whether it did. It fails while the pack has a writer.
func (p *packs) retire(id uint32) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, free := p.free[id]
	delete(p.free, id)
	return free
}

// writer appends to one pack.
type writer struct {
	p         *packs
	id        uint32
	committed int64

	mu      sync.Mutex
	f       *os.File
	next    int64
	flushed int64
}

// newWriter takes a pack that has room, or begins a new one.
func (p *packs) newWriter() *writer {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, size := range p.free {
		if size < packFull {
			delete(p.free, id)
			return &writer{p: p, id: id, committed: size, next: size, flushed: size}
		}
	}
	p.next++
	return &writer{p: p, id: p.next - 1}
}

// append writes data to the pack and returns its position. The bytes are durable after sync.
func (w *writer) append(data []byte) (loc, error) {
	at, flush, err := w.place(len(data))
	if err != nil {
		return at, err
	}
	_, err = w.f.WriteAt(data, at.off)
	if flush > 0 { // only starts write-back early; sync provides the durability
		_ = unix.SyncFileRange(int(w.f.Fd()), at.off-flush, flush, unix.SYNC_FILE_RANGE_WRITE)
	}
	return at, err
}

// place reserves the next n bytes of the pack. flush is the number of preceding bytes whose write-back
// should be started.
func (w *writer) place(n int) (at loc, flush int64, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.f == nil {
		if w.f, err = os.OpenFile(w.p.path(w.id), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
			return at, 0, err
		}
	}
	at = loc{w.id, w.next, n}
	if w.next += int64(n); at.off-w.flushed >= flushStep {
		flush, w.flushed = at.off-w.flushed, at.off
	}
	return at, flush, nil
}

// sync makes all appended bytes durable, and also the directory entry of a new pack.
func (w *writer) sync() error {
	if w.f == nil {
		return nil
	}
	if err := w.f.Sync(); err != nil || w.committed > 0 {
		return err
	}
	return durable.SyncDir(w.p.dir)
}

// close truncates the pack to its committed size and makes it available to other writers. It removes
// an empty pack.
func (w *writer) close(size int64) error {
	var err error
	if w.f != nil {
		err = errors.Join(w.f.Truncate(size), w.f.Close())
	}
	if size == 0 {
		return errors.Join(err, os.RemoveAll(w.p.path(w.id)))
	}
	w.p.mu.Lock()
	defer w.p.mu.Unlock()
	w.p.free[w.id] = size
	return err
}
