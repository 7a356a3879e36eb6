package stream

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"tarn/zfs"
)

// Head is the newest snapshot of one replica that others follow.
type Head struct {
	Share   string
	Replica string
	Epoch   uint64
	GUID    zfs.GUID
	Created time.Time // by this host's clock; for display
	// AsOf is when the live data were last known equal to the snapshot; it needs
	// its monotonic reading. Zero: never.
	AsOf time.Time
	// Frozen: nothing can write, so the live data equal the snapshot until further notice.
	Frozen bool
	// Dirty is the bytes written since; -1 unknown.
	Dirty int64
	// Froze is the bytes that were written between the snapshot Previous and this one; -1 if unknown.
	Froze    int64
	Previous zfs.GUID
	// Peers are the ids of the hosts that follow it.
	Peers []string
	// Resynced has, by replica id, the latest resync generation that this snapshot satisfies: it has
	// everything that was written before this host saw the request. Do not modify the map.
	Resynced map[string]uint64

	properties uint64 // the serial, which the board sets
}

// Board is what the receivers' long polls wait on: the heads of all replicas of
// this host that others follow. Safe for concurrent use.
type Board struct {
	boot uint64

	mu         sync.Mutex
	generation uint64
	entries    map[string]*posted   // by replica
	dropped    map[string]uint64    // by peer: generation of the last loss
	told       map[string]time.Time // by peer: when it last heard of all its heads
	changed    chan struct{}
	properties map[string]Properties // by replica
}

type posted struct {
	head       Head
	generation uint64
}

// NewBoard returns an empty board.
func NewBoard() *Board {
	return &Board{
		boot: rand.Uint64() | 1, entries: map[string]*posted{}, dropped: map[string]uint64{},
		told: map[string]time.Time{}, changed: make(chan struct{}), properties: map[string]Properties{},
	}
}

// Publish posts heads. Waiting polls wake only when a snapshot, an epoch or the
// peers changed: time and dirty bytes travel with the next answer.
func (b *Board) Publish(heads ...Head) {
	b.mu.Lock()
	defer b.mu.Unlock()
	wake := false
	for _, h := range heads {
		h.Peers, h.properties = slices.Clone(h.Peers), b.properties[h.Replica].Serial
		old, ok := b.entries[h.Replica]
		if ok && sameHead(old.head, h) {
			old.head = h
			continue
		}
		if ok {
			b.dropLocked(old.head.Peers, h.Peers)
		}
		b.generation++
		b.entries[h.Replica] = &posted{head: h, generation: b.generation}
		wake = true
	}
	if wake {
		b.wakeLocked()
	}
}

// Withdraw removes a replica: its followers stop counting on it.
func (b *Board) Withdraw(replicaID string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.properties, replicaID)
	old, ok := b.entries[replicaID]
	if !ok {
		return
	}
	delete(b.entries, replicaID)
	b.dropLocked(old.head.Peers, nil)
	b.generation++
	b.wakeLocked()
}

// dropLocked remembers that peers in before but not in after lost sight of
// something. It comes before the generation is raised: an answer of that
// generation has told it.
func (b *Board) dropLocked(before, after []string) {
	for _, p := range before {
		if !slices.Contains(after, p) {
			b.dropped[p] = b.generation + 1
		}
	}
}

func (b *Board) wakeLocked() {
	close(b.changed)
	b.changed = make(chan struct{})
}

func sameHead(a, b Head) bool {
	return a.GUID == b.GUID && a.Epoch == b.Epoch && a.Frozen == b.Frozen && a.Share == b.Share && slices.Equal(a.Peers, b.Peers) &&
		maps.Equal(a.Resynced, b.Resynced)
}

// A board with manyHeads rests after it has told a peer about all of them: restPerHead for each, up
// to longestRest. Answers in that time have only what is new, so that a change costs little.
const (
	manyHeads   = 100
	restPerHead = 250 * time.Microsecond
	longestRest = time.Second
)

// answer says what peer has to know after since, and which channel closes when
// that may have changed. news is false when there is nothing new.
func (b *Board) answer(peer string, req headsBody, now time.Time) (a headsAnswer, news bool, changed <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	unknown := req.Boot != b.boot || req.Since > b.generation
	rest := min(time.Duration(len(b.entries))*restPerHead, longestRest)
	if len(b.entries) >= manyHeads && !unknown && now.Sub(b.told[peer]) < rest {
		a = b.brief(peer, req.Since, now)
		return a, len(a.Heads) > 0, b.changed
	}
	a, news = b.all(peer, req.Since, unknown || b.dropped[peer] > req.Since, now)
	if news {
		b.told[peer] = now
	}
	return a, news, b.changed
}

// all tells of every head of a peer: by name if full or new, else as shorten does.
func (b *Board) all(peer string, since uint64, full bool, now time.Time) (a headsAnswer, news bool) {
	a = headsAnswer{Boot: b.boot, Generation: b.generation, Full: full, CommonAge: -1}
	var quiet []wireHead
	for _, p := range b.entries {
		if !slices.Contains(p.head.Peers, peer) {
			continue
		}
		w := p.head.wire(now)
		if full || p.generation > since {
			a.Heads = append(a.Heads, w)
			news = true
		} else {
			quiet = append(quiet, w)
		}
	}
	a.shorten(quiet)
	return a, news || full
}

// brief has the heads that are new, and says nothing of the others. A loss is told later.
func (b *Board) brief(peer string, since uint64, now time.Time) headsAnswer {
	a := headsAnswer{Boot: b.boot, Generation: b.generation, CommonAge: -1}
	for _, p := range b.entries {
		if p.generation > since && slices.Contains(p.head.Peers, peer) {
			a.Heads = append(a.Heads, p.head.wire(now))
		}
	}
	if b.dropped[peer] > since {
		b.generation++
		b.dropped[peer] = b.generation
	}
	return a
}

// age is how long ago replica's live data were known equal to guid, -1 unknown.
func (b *Board) age(replica string, guid zfs.GUID, now time.Time) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	p, ok := b.entries[replica]
	if !ok || p.head.GUID != guid {
		return -1
	}
	return p.head.wire(now).Age
}

// froze is about how many bytes the step from base to to brings, -1 unknown.
func (b *Board) froze(replica string, base, to zfs.GUID) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	p, ok := b.entries[replica]
	if !ok || p.head.GUID != to || p.head.Previous != base || base == 0 {
		return -1
	}
	return p.head.Froze
}

func (h Head) wire(now time.Time) wireHead {
	w := wireHead{
		Share: h.Share, Replica: h.Replica, Epoch: h.Epoch, GUID: h.GUID, Created: h.Created, Age: -1, Dirty: h.Dirty, Resynced: h.Resynced,
		Properties: h.properties,
	}
	switch {
	case h.Frozen:
		w.Age, w.Dirty = 0, 0
	case !h.AsOf.IsZero():
		w.Age = int64(max(0, now.Sub(h.AsOf)))
	}
	return w
}

// ageSpread is how far apart the ages of heads may be that are told as one.
const ageSpread = int64(time.Second)

// shorten leaves out quiet heads that are clean and about equally old. The
// common age is the oldest of them: a lag is never told too small.
func (a *headsAnswer) shorten(quiet []wireHead) {
	youngest := int64(-1)
	for _, w := range quiet {
		if w.Age >= 0 && w.Dirty == 0 && (youngest < 0 || w.Age < youngest) {
			youngest = w.Age
		}
	}
	for _, w := range quiet {
		if w.Dirty == 0 && w.Age >= 0 && w.Age <= youngest+ageSpread {
			a.CommonAge = max(a.CommonAge, w.Age)
		} else {
			a.Heads = append(a.Heads, w)
		}
	}
}
