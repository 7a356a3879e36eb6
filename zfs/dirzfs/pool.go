package dirzfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
)

// pool is an open pool.
type pool struct {
	name  string
	dir   string
	log   *slog.Logger
	db    *bolt.DB
	store *store.Store
	boot  string
	step  func(point string)
	// window is how many bytes a receive accepts between two commits.
	window int64

	heads sync.Map // GUID -> *sync.Mutex of the dataset's files
	uses  useTable
	// origins has the createtxg of each snapshot that may have a clone.
	origins sync.Map
	tracker *changeTracker
	serial  atomic.Int64 // of temporary files
	mounts  sync.Mutex   // held while checking that mounts do not nest
	users   *zfs.Users

	datasets  decoded[datasetRec]
	snapshots decoded[snapRec]
	bookmarks decoded[markRec]

	closing context.Context // cancelled by close, to stop running streams
	stop    context.CancelFunc
	ops     sync.WaitGroup // streams
	closed  atomic.Bool
}

func openPool(c Pool, log *slog.Logger, cfg Config) (_ *pool, err error) {
	dir, err := filepath.Abs(c.Dir)
	if err != nil {
		return nil, err
	}
	p := &pool{name: c.Name, dir: dir, log: log, step: cfg.step, window: max(cfg.window, 0), tracker: newChangeTracker(), users: zfs.NewUsers()}
	if p.window == 0 {
		p.window = receiveWindow
	}
	if p.step == nil {
		p.step = func(string) {}
	}
	p.closing, p.stop = context.WithCancel(context.Background())
	defer func() {
		if err != nil {
			err = errors.Join(err, p.close())
		}
	}()
	if err := makeDirs(p.dir); err != nil {
		return nil, err
	}
	if err := p.openDB(c.Capacity); err != nil {
		return nil, err
	}
	if err := p.tracker.open(); err != nil {
		log.Warn("every look at files reads all of their directories", "err", err)
	}
	return p, p.recover()
}

func (p *pool) openDB(capacity int64) (err error) {
	p.db, err = bolt.Open(filepath.Join(p.dir, "meta.db"), 0o600, &bolt.Options{
		Timeout:        1, // fail at once if another process holds the lock
		NoFreelistSync: true, FreelistType: bolt.FreelistMapType, InitialMmapSize: 64 << 20,
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return fmt.Errorf("%w: another process has the pool in %s open", zfs.ErrBusy, p.dir)
	}
	if err != nil {
		return fmt.Errorf("open meta.db: %w", err)
	}
	p.db.MaxBatchDelay = time.Millisecond // how long small changes wait to share a commit
	if err := p.update(func(m meta) error { return errors.Join(m.create(), m.createRoot()) }); err != nil {
		return err
	}
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return err
	}
	p.boot = strings.TrimSpace(string(b))
	p.store, err = store.Open(p.db, p.dir, capacity)
	return err
}

// createRoot makes the pool's identity and its root dataset, which is never mounted.
func (m meta) createRoot() error {
	if m.number("guid") != 0 {
		if _, err := m.dataset(m.p.name); err != nil {
			return fmt.Errorf("%s holds a pool of another name: %w", m.p.dir, err)
		}
		return nil
	}
	if err := m.setNumber("guid", uint64(newGUID())); err != nil {
		return err
	}
	_, err := m.newDataset(m.p.name, map[string]string{zfs.PropCanMount: "off"})
	return err
}

// newGUID draws a random identity; zero means none.
func newGUID() zfs.GUID {
	for {
		if g := rand.Uint64(); g != 0 {
			return zfs.GUID(g)
		}
	}
}

func (p *pool) view(fn func(meta) error) error {
	return p.db.View(func(tx *bolt.Tx) error { return fn(meta{p, tx}) })
}

func (p *pool) update(fn func(meta) error) error {
	return p.db.Update(func(tx *bolt.Tx) error { return fn(meta{p, tx}) })
}

// sweep frees the data that are no longer referenced. It only logs errors, because the calling
// operation is already committed.
func (p *pool) sweep() {
	if err := p.store.Sweep(); err != nil {
		p.log.Warn("sweep", "err", err)
	}
}

func (p *pool) close() error {
	p.stop()
	p.ops.Wait()
	if !p.closed.CompareAndSwap(false, true) {
		return nil
	}
	errs := []error{p.tracker.close()}
	if p.db != nil {
		errs = append(errs, p.db.Close())
	}
	return errors.Join(errs...)
}

func (p *pool) status() (zfs.PoolStatus, error) {
	s := zfs.PoolStatus{Name: p.name, Health: "ONLINE"}
	err := p.view(func(m meta) error {
		s.GUID = zfs.GUID(m.number("guid"))
		return nil
	})
	if err != nil {
		return s, err
	}
	s.Size, s.Free, err = p.room()
	return s, err
}

// room returns the pool's size and free bytes. The free bytes never exceed those of the underlying
// file system.
func (p *pool) room() (size, free int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(p.dir, &st); err != nil {
		return 0, 0, fmt.Errorf("statfs %s: %w", p.dir, err)
	}
	left := int64(st.Bavail) * st.Bsize
	used := p.store.Used()
	if limit := p.store.Limit(); limit > 0 {
		return limit, max(0, min(limit-used, left)), nil
	}
	return used + left, left, nil
}

// contains reports whether a dataset name belongs to this pool. The dataset need not exist.
func (p *pool) contains(dataset string) bool {
	return dataset == p.name || strings.HasPrefix(dataset, p.name+"/")
}

// headDir returns the directory that holds a dataset's files while it is unmounted.
func (p *pool) headDir(id zfs.GUID) string { return filepath.Join(p.dir, "heads", id.String()) }

// mountDir returns the directory that holds a dataset's files while it is mounted.
func (p *pool) mountDir(name string) string { return filepath.Join(p.dir, "mnt", name) }

// lock locks the files of the datasets that choose selects, and returns their records as read under
// the lock. unlock is never nil.
func (p *pool) lock(ctx context.Context, choose func(meta) ([]*datasetRec, error)) (list []*datasetRec, unlock func(), err error) {
	look := func() (list []*datasetRec, err error) {
		err = p.view(func(m meta) error { list, err = choose(m); return err })
		return list, err
	}
	for {
		before, err := look()
		if err = cmp.Or(ctx.Err(), err); err != nil {
			return nil, func() {}, err
		}
		unlock = p.lockAll(before)
		list, err = look()
		if err == nil && slices.EqualFunc(before, list, func(a, b *datasetRec) bool { return a.GUID == b.GUID }) {
			return list, unlock, nil
		}
		unlock() // renamed or destroyed while waiting for the lock: retry
	}
}

// named returns a selector for pool.lock that selects datasets by name.
func named(names ...string) func(meta) ([]*datasetRec, error) {
	return func(m meta) (list []*datasetRec, err error) {
		for _, n := range names {
			d, err := m.dataset(n)
			if err != nil {
				return nil, err
			}
			list = append(list, d)
		}
		return list, nil
	}
}

func allBelow(name string) func(meta) ([]*datasetRec, error) {
	return func(m meta) ([]*datasetRec, error) { return m.below(name) }
}

// lockAll locks datasets in the order of their GUIDs, to prevent deadlocks.
func (p *pool) lockAll(list []*datasetRec) (unlock func()) {
	var held []*sync.Mutex
	for _, ds := range slices.SortedFunc(slices.Values(list), func(a, b *datasetRec) int { return cmp.Compare(a.GUID, b.GUID) }) {
		l, _ := p.heads.LoadOrStore(ds.GUID, &sync.Mutex{})
		l.(*sync.Mutex).Lock()
		held = append(held, l.(*sync.Mutex))
	}
	return func() {
		for _, l := range held {
			l.Unlock()
		}
	}
}

// useTable counts running streams: receives by the target's GUID, and sends by the snapshot's
// createtxg.
type useTable struct {
	mu    sync.Mutex
	count map[uint64]int
}

// add changes a count and returns it.
func (t *useTable) add(id uint64, n int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.count == nil {
		t.count = map[uint64]int{}
	}
	t.count[id] += n
	now := t.count[id]
	if now == 0 {
		delete(t.count, id)
	}
	return now
}

// notReceiving returns ErrBusy if a receive into the dataset is running.
func (p *pool) notReceiving(ds *datasetRec) error {
	if p.uses.add(uint64(ds.GUID), 0) > 0 {
		return fmt.Errorf("%w: %s is being received", zfs.ErrBusy, ds.Name)
	}
	return nil
}
