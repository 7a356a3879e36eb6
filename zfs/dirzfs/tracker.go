package dirzfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/tree"
)

// lookAnyway is how long inotify is trusted before a full walk is done anyway, because inotify does
// not report writes through mmap.
const lookAnyway = time.Minute

// changeTracker avoids needless walks. It caches the last measurement of each dataset, and uses
// inotify to record which directories have changed since.
type changeTracker struct {
	mu      sync.Mutex
	free    map[zfs.GUID]bool // datasets that are unmounted and that no process has open
	last    map[zfs.GUID]measured
	looked  map[zfs.GUID]time.Time // time of the last full walk
	trees   map[zfs.GUID]map[string]knownDir
	dirty   map[zfs.GUID]map[string]bool // changed directories; a nil map means that all must be walked
	watches map[int32]place
	inotify int // file descriptor; -1 if nothing is watched
}

type measured struct {
	base    tree.Hash
	written int64
}

type place struct {
	dataset zfs.GUID
	dir     string
}

func newChangeTracker() *changeTracker {
	return &changeTracker{
		free: map[zfs.GUID]bool{}, last: map[zfs.GUID]measured{}, looked: map[zfs.GUID]time.Time{},
		trees: map[zfs.GUID]map[string]knownDir{}, dirty: map[zfs.GUID]map[string]bool{}, watches: map[int32]place{}, inotify: -1,
	}
}

// open initializes inotify. Without it the tracker still works, but mounted datasets are always walked
// in full.
func (q *changeTracker) open() error {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return fmt.Errorf("watch directories: %w", err)
	}
	q.inotify = fd
	return nil
}

func (q *changeTracker) close() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.inotify < 0 {
		return nil
	}
	fd := q.inotify
	q.inotify = -1
	clear(q.dirty)
	return unix.Close(fd)
}

func (q *changeTracker) isFree(id zfs.GUID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.free[id]
}

func (q *changeTracker) setFree(id zfs.GUID, free bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.readEvents()
	if free || !q.isClean(id) {
		delete(q.last, id)
	}
	if free {
		delete(q.looked, id) // the next walk is a full one, and stays valid while the dataset is free
	}
	q.free[id] = free
}

// isClean reports whether all directories of a dataset are watched and none has changed.
func (q *changeTracker) isClean(id zfs.GUID) bool {
	s := q.dirty[id]
	return s != nil && len(s) == 0
}

// written returns the cached number of bytes written since base. ok is false if there is no valid
// measurement.
func (q *changeTracker) written(id zfs.GUID, base tree.Hash) (n int64, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.readEvents()
	m, known := q.last[id]
	return m.written, known && m.base == base && (q.free[id] || time.Since(q.looked[id]) < lookAnyway)
}

// remember caches the result of a walk or an apply, unless the files may have changed since.
func (q *changeTracker) remember(id zfs.GUID, base tree.Hash, written int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.readEvents()
	if q.free[id] || q.isClean(id) {
		q.last[id] = measured{base, written}
	}
}

// forget invalidates a dataset's measurement and forces a full walk. Call it after the files were
// exchanged or a walk was incomplete.
func (q *changeTracker) forget(id zfs.GUID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.last, id)
	delete(q.dirty, id)
}

// removeDataset drops all state of a destroyed dataset.
func (q *changeTracker) removeDataset(id zfs.GUID) {
	q.forget(id)
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.free, id)
	delete(q.looked, id)
	delete(q.trees, id)
}

// begin starts a walk of a dataset. It returns the directories cached by the previous walk, and the
// set of those that may have changed, including their ancestors. A nil set requires a full walk. all
// forces one, unless the dataset is free and so cannot be written through mmap. The caller must watch
// each directory before reading it.
func (q *changeTracker) begin(id zfs.GUID, all bool) (known map[string]knownDir, dirty map[string]bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.readEvents()
	delete(q.last, id)
	recent := time.Since(q.looked[id]) < lookAnyway && !all || q.free[id] && !q.looked[id].IsZero()
	if s := q.dirty[id]; s != nil && recent {
		dirty = withParents(s)
	} else {
		q.looked[id] = time.Now()
	}
	if q.inotify >= 0 {
		q.dirty[id] = map[string]bool{}
	}
	return q.trees[id], dirty
}

// abort ends a failed walk. It marks the directories that begin returned as changed again, for the
// next walk.
func (q *changeTracker) abort(id zfs.GUID, dirty map[string]bool) {
	if dirty == nil {
		q.forget(id)
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for dir := range dirty {
		q.markDirty(place{id, dir})
	}
}

func withParents(dirs map[string]bool) map[string]bool {
	all := map[string]bool{}
	for d := range dirs {
		for all[d] = true; d != ""; all[d] = true {
			d = d[:max(0, strings.LastIndexByte(d, '/'))]
		}
	}
	return all
}

// end stores the directory cache of a completed walk.
func (q *changeTracker) end(id zfs.GUID, seen map[string]knownDir) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.trees[id] = seen
}

// changes is the inotify mask of all events that can alter a snapshot. Watches are one-shot, because
// one event suffices to mark a directory.
const changes = unix.IN_MODIFY | unix.IN_ATTRIB | unix.IN_CLOSE_WRITE | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE |
	unix.IN_ONLYDIR | unix.IN_ONESHOT | unix.IN_EXCL_UNLINK

func (q *changeTracker) watch(id zfs.GUID, d *dir) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.inotify < 0 {
		return
	}
	w, err := unix.InotifyAddWatch(q.inotify, d.proc(""), changes)
	if err != nil {
		q.markDirty(place{id, d.rel}) // the inotify watch limit is reached, so treat it as changed
		return
	}
	q.watches[int32(w)] = place{id, d.rel}
}

// readEvents processes all pending inotify events. The caller holds q.mu.
func (q *changeTracker) readEvents() {
	if q.inotify < 0 {
		return
	}
	var buf [4096]byte
	for {
		n, err := unix.Read(q.inotify, buf[:])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || n <= 0 {
			return
		}
		for b := buf[:n]; len(b) >= unix.SizeofInotifyEvent; {
			q.handleEvent(int32(binary.NativeEndian.Uint32(b)), binary.NativeEndian.Uint32(b[4:]))
			b = b[unix.SizeofInotifyEvent+binary.NativeEndian.Uint32(b[12:]):]
		}
	}
}

func (q *changeTracker) handleEvent(watch int32, what uint32) {
	if what&unix.IN_Q_OVERFLOW != 0 {
		clear(q.dirty)
		clear(q.last)
		return
	}
	if p, ok := q.watches[watch]; ok {
		q.markDirty(p)
	}
	if what&unix.IN_IGNORED != 0 { // the watch has ended; the directory may already have a new one
		delete(q.watches, watch)
	}
}

func (q *changeTracker) markDirty(p place) {
	if s := q.dirty[p.dataset]; s != nil {
		s[p.dir] = true
	}
	delete(q.last, p.dataset)
}
