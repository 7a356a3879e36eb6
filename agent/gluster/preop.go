package gluster

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"sync"
)

// A change is a transaction: lock, pre-op, the change, post-op, unlock. The post-op records which bricks have missed it. But
// for a brick that was not even locked, GlusterFS answers its client before the post-op (afr_txn_nothing_failed). So the gate
// writes that record into the pre-op, which already has a counter of zero for each slot.

// changeKind is the position of a counter in GlusterFS's records.
type changeKind int

const (
	dataChange changeKind = iota
	metadataChange
	entryChange
)

// transaction is identified by the owner of its locks.
type transaction struct {
	owner string
	kind  changeKind
}

// heldLocks counts the locks that the transactions of one head hold on each brick.
type heldLocks struct {
	mu    sync.Mutex
	links [slots]*linkLocks
}

// linkLocks are the locks of one connection. Its methods do nothing if it is nil.
type linkLocks struct {
	all   *heldLocks
	share string
	held  map[transaction]int
	asked map[uint32]transaction // by the id of the call
}

// newLink begins a connection to a brick, which has dropped the locks of the former one.
func (h *heldLocks) newLink(share string, slot int) *linkLocks {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.links[slot] = &linkLocks{all: h, share: share, held: map[transaction]int{}, asked: map[uint32]transaction{}}
	return h.links[slot]
}

// end forgets the locks of a connection. Their owners' names are used again.
func (l *linkLocks) end() {
	if l == nil {
		return
	}
	l.all.mu.Lock()
	defer l.all.mu.Unlock()
	if slot := slices.Index(l.all.links[:], l); slot >= 0 {
		l.all.links[slot] = nil
	}
}

// called notes a call that locks or unlocks, and changes a pre-op. The layouts are those of glusterfs4-xdr.x.
func (l *linkLocks) called(c call) {
	if l == nil || c.program != fileProgram || c.procedure < procInodeLock || c.procedure > procXattrop+1 {
		return
	}
	l.all.mu.Lock()
	defer l.all.mu.Unlock()
	const fileID, descriptor, unlockEntry, unlockInode, metadataRange = 16, 8, 1, 2, math.MaxInt64 - 1
	owner, args, open := lockOwner(c.credentials), c.arguments, (c.procedure-procInodeLock)%2
	args.take(uint64(fileID + open*descriptor))
	switch command := args.word(); c.procedure - open {
	case procEntryLock:
		l.note(c.xid, transaction{owner, entryChange}, command == unlockEntry)
	case procInodeLock:
		unlock, kind := args.word() == unlockInode, dataChange
		if args.take(8); uint64(args.word())<<32|uint64(args.word()) == metadataRange {
			kind = metadataChange
		}
		l.note(c.xid, transaction{owner, kind}, unlock)
	case procXattrop:
		counters := countersIn(args)
		l.recordUnlocked(owner, counters)
		keepDirectoryClean(counters)
	}
}

func lockOwner(credentials decoder) string {
	credentials.take(28)                             // the process, user, group, flags and time
	credentials.take(4 * uint64(credentials.word())) // more groups
	return string(credentials.opaque())
}

func (l *linkLocks) note(xid uint32, t transaction, unlock bool) {
	if !unlock {
		l.asked[xid] = t
	} else if l.held[t]--; l.held[t] <= 0 {
		delete(l.held, t)
	}
}

// answered notes a lock that was granted.
func (l *linkLocks) answered(r reply) {
	if l == nil {
		return
	}
	l.all.mu.Lock()
	defer l.all.mu.Unlock()
	if t, isLock := l.asked[r.xid]; isLock && r.result >= 0 {
		l.held[t]++
	}
	delete(l.asked, r.xid)
}

// recordUnlocked raises the counter of each slot in which a pre-op's transaction has fewer locks than here. A pre-op is
// known by adding 1 to the counter "dirty".
func (l *linkLocks) recordUnlocked(owner string, counters map[string][]byte) {
	dirty := decoder(counters[pendingPrefix+"dirty"])
	for kind := range entryChange + 1 {
		if dirty.word() != 1 {
			continue
		}
		for slot, other := range l.all.links {
			if t := (transaction{owner, kind}); other != nil && other.held[t] >= l.held[t] {
				continue
			}
			if missed := counters[pendingPrefix+slotName(l.share, slot)]; missed != nil {
				binary.BigEndian.PutUint32(missed[4*kind:], 1)
			}
		}
	}
}

// keepDirectoryClean takes the counter "dirty" out of the pre-op and post-op of a directory. While any brick has it, a heal
// merges the bricks' entries whatever their records say (afr_does_witness_exist), and so undoes all deletions and renames
// that one has missed. GlusterFS itself omits the counter while it has all bricks.
func keepDirectoryClean(counters map[string][]byte) {
	if dirty := counters[pendingPrefix+"dirty"]; dirty != nil {
		clear(dirty[4*entryChange:])
	}
}

// countersIn returns the values of a dictionary that have three counters, by their names. They are parts of d.
func countersIn(d decoder) map[string][]byte {
	counters := map[string][]byte{}
	d.take(8) // its size and count
	for pairs := d.word(); pairs > 0 && len(d) > 0; pairs-- {
		if name, _, value := d.opaque(), d.word(), d.opaque(); len(value) == 12 {
			counters[strings.TrimSuffix(string(name), "\x00")] = value
		}
	}
	return counters
}
