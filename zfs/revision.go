package zfs

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"tarn/internal/mounts"
)

// revisionLife limits the harm of a change that the kernel's counters do not show.
const revisionLife = 5 * time.Minute

// Revision counts the changes of a pool. While it stays the same, listings of the pool give the same result. Zero means
// that the changes cannot be counted.
type Revision uint64

// revisions has the state of Host.Revision.
type revisions struct {
	mu    sync.Mutex
	pools map[string]poolSeen
}

// poolSeen is a pool at the last call of Host.Revision.
type poolSeen struct {
	revision Revision
	changes  Revision // like revision, without the rises by age
	since    time.Time
	txg      txgID // the last one that was committed
	health   string
	mounts   mounts.Table
}

// txgID is the number and the time of birth of a transaction group. The time tells the imports of a pool apart.
type txgID struct{ number, birth string }

// Revision returns the revision of a pool, without a process. It rises with each transaction group that writes, with a
// change of the pool's health or of any mount, and after revisionLife. Like a listing, it counts recent writes to
// files only after Sync.
func (h *Host) Revision(pool string) Revision { return h.look(pool).revision }

// Changes is like Revision, and does not rise with time alone. It is for work that would wake idle disks.
func (h *Host) Changes(pool string) Revision { return h.look(pool).changes }

func (h *Host) look(pool string) poolSeen {
	if !h.found.Load() || h.isFuse() {
		return poolSeen{}
	}
	h.revisions.mu.Lock()
	defer h.revisions.mu.Unlock()
	last := h.revisions.pools[pool]
	// A file that cannot be read is empty, and never shows a quiet pool.
	history, _ := os.ReadFile(kstatDir + pool + "/txgs")
	health, _ := os.ReadFile(kstatDir + pool + "/state")
	table, unread := mounts.Current()
	newest, quiet := quietSince(string(history), last.txg)
	now := poolSeen{last.revision, last.changes, last.since, newest, string(health), table}
	if !quiet || unread != nil || now.health != last.health || !slices.Equal(table, last.mounts) {
		now.changes++
	}
	if now.changes != last.changes || time.Since(last.since) > revisionLife {
		now.revision, now.since = last.revision+1, time.Now()
	}
	if h.revisions.pools == nil {
		h.revisions.pools = map[string]poolSeen{}
	}
	h.revisions.pools[pool] = now
	return now
}

// quietSince reads a pool's history of transaction groups. quiet means that from and all later ones have written
// nothing, and that only the open one is not committed. from counts, too, because the kernel shows a group as
// committed a moment before it fills in its figures.
func quietSince(history string, from txgID) (newest txgID, quiet bool) {
	const number, birth, state, dirty, written, columns = 0, 1, 2, 3, 5, 12
	next, open := uint64(0), false
	for line := range strings.Lines(history) {
		f := strings.Fields(line)
		if len(f) < columns {
			continue
		}
		n, err := strconv.ParseUint(f[number], 10, 64)
		if err != nil { // the heading
			continue
		}
		id, committed := txgID{f[number], f[birth]}, f[state] == "C"
		follows := quiet && n == next && !open
		open, next = f[state] == "O", n+1
		quiet = (id == from || follows) && (open || committed && f[dirty] == "0" && f[written] == "0")
		if committed {
			newest = id
		}
	}
	return newest, quiet && open
}

// Memo keeps the result of a listing for as long as its pool is unchanged. It is not safe for concurrent use.
type Memo[T any] struct {
	revision Revision
	subject  []string
	value    T
}

// Get returns the result of list, or the last one if revision and subject are the same as then. The caller must not
// modify it.
func (m *Memo[T]) Get(revision Revision, subject []string, list func() (T, error)) (T, error) {
	if revision != 0 && revision == m.revision && slices.Equal(subject, m.subject) {
		return m.value, nil
	}
	value, err := list()
	if *m = (Memo[T]{}); err == nil {
		*m = Memo[T]{revision, subject, value}
	}
	return value, err
}
