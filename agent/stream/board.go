package stream

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"tarn/zfs"
)

// Head describes the newest snapshot of a replica that other replicas pull from.
type Head struct {
	Share   string
	Replica string
	Epoch   uint64
	GUID    zfs.GUID
	Created time.Time // by this host's clock; for display
	// AsOf is the last time at which the live data were known to equal the snapshot. It must include a
	// monotonic clock reading. Zero means never.
	AsOf time.Time
	// Frozen is true if the dataset cannot be written, so the live data still equal the snapshot.
	Frozen bool
	// Dirty is the number of bytes written since the snapshot, or -1 if unknown.
	Dirty int64
	// Froze is the number of bytes written between the snapshot Previous and this one, or -1 if
	// unknown.
	Froze    int64
	Previous zfs.GUID
	// Peers are the ids of the hosts that pull from this replica.
	Peers []string
	// Resynced maps a replica id to the latest resync generation that this snapshot satisfies: the
	// snapshot contains every write made before this host saw that resync request. Do not modify the
	// map.
	Resynced map[string]uint64
	// Apart means that the head is not known to be of one instant with the other heads of its group.
	Apart bool

	properties uint64 // Properties.Serial; set by the Board
	rollCall   uint64 // set by the Board
	stoppedBy  string // set by Board.Stop
}

// Board publishes the Head of each source replica on this host. Receivers wait for changes to it by
// long poll. It is safe for concurrent use.
type Board struct {
	boot uint64

	mu         sync.Mutex
	generation uint64
	entries    map[string]*posted   // by replica
	dropped    map[string]uint64    // by peer: the generation at which a head was last withdrawn from it
	told       map[string]time.Time // by peer: when it last got an answer that covered all its heads
	heard      map[string]uint64    // by peer: the generation that its last poll has confirmed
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
		told: map[string]time.Time{}, heard: map[string]uint64{}, changed: make(chan struct{}), properties: map[string]Properties{},
	}
}

// Publish adds or updates heads. It wakes waiting polls only for a change that sameHead detects, such
// as a new snapshot, epoch or peer. A new AsOf or Dirty is sent with the next answer.
func (b *Board) Publish(heads ...Head) {
	b.mu.Lock()
	defer b.mu.Unlock()
	wake := false
	for _, h := range heads {
		h.Peers, h.properties = slices.Clone(h.Peers), b.properties[h.Replica].Serial
		old, ok := b.entries[h.Replica]
		if ok {
			h.rollCall = old.head.rollCall
		}
		if ok && h.GUID == old.head.GUID && h.Epoch == old.head.Epoch && h.Dirty == 0 {
			h.stoppedBy = old.head.stoppedBy
		}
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

// CallRoll asks the receivers of a replica to pull, and so to say which snapshots they have.
func (b *Board) CallRoll(replicaID string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if p := b.entries[replicaID]; p != nil {
		b.generation++
		p.head.rollCall, p.generation = b.boot+b.generation, b.generation
		b.wakeLocked()
	}
}

// SetApart says that a replica's head is left out of the further instants of its group.
func (b *Board) SetApart(replicaID string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if p := b.entries[replicaID]; p != nil && !p.head.Apart {
		b.generation++
		p.head.Apart, p.generation = true, b.generation
	}
}

// Withdraw removes a replica's head. Its peers learn of the removal from a later poll.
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
	for _, peer := range old.head.Peers {
		if old.head.Apart { // a brief answer would leave the head in the next instant
			delete(b.told, peer)
		}
	}
	b.generation++
	b.wakeLocked()
}

// dropLocked records that the peers in before but not in after have lost a head, and so need a full
// answer. Call it before incrementing the generation: a peer that has seen the new generation counts
// as informed.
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
		maps.Equal(a.Resynced, b.Resynced) && a.stoppedBy == b.stoppedBy && a.Apart == b.Apart
}

// These constants throttle complete answers. After a board with at least manyHeads heads has sent a
// peer a complete answer, it sends only changed heads for restPerHead per head, at most longestRest.
// This keeps a single change cheap.
const (
	manyHeads   = 100
	restPerHead = 250 * time.Microsecond
	longestRest = time.Second
)

// answer builds the reply to a peer's poll: the changes after generation req.Since. news is false if
// there are none. The channel changed is closed at the board's next change.
func (b *Board) answer(peer string, req headsBody, now time.Time) (a headsAnswer, news bool, changed <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	unknown := req.Boot != b.boot || req.Since > b.generation
	if !unknown {
		b.heard[peer] = req.Since
	}
	rest := min(time.Duration(len(b.entries))*restPerHead, longestRest)
	if len(b.entries) >= manyHeads && !unknown && now.Sub(b.told[peer]) < rest {
		a = b.briefAnswer(peer, req.Since, now)
		return a, len(a.Heads) > 0, b.changed
	}
	a, news = b.completeAnswer(peer, req.Since, unknown || b.dropped[peer] > req.Since, now)
	if news {
		b.told[peer] = now
	}
	return a, news, b.changed
}

// completeAnswer builds an answer that covers every head of a peer. Changed heads are listed
// individually, and all heads if full is set. Unchanged heads are summarized by shorten.
func (b *Board) completeAnswer(peer string, since uint64, full bool, now time.Time) (a headsAnswer, news bool) {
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

// briefAnswer builds an answer that lists only the changed heads and says nothing about the others. A
// withdrawn head is reported in a later answer.
func (b *Board) briefAnswer(peer string, since uint64, now time.Time) headsAnswer {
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

// age returns the nanoseconds since the replica's live data were known to equal the snapshot guid, or
// -1 if unknown.
func (b *Board) age(replica string, guid zfs.GUID, now time.Time) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	p, ok := b.entries[replica]
	if !ok || p.head.GUID != guid {
		return -1
	}
	return p.head.wire(now).Age
}

// stepBytes returns the approximate size of the increment from base to the snapshot to, or -1 if
// unknown.
func (b *Board) stepBytes(replica string, base, to zfs.GUID) int64 {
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
		Properties: h.properties, RollCall: h.rollCall, StoppedBy: h.stoppedBy, Apart: h.Apart, Final: h.Frozen,
	}
	switch {
	case h.Frozen:
		w.Age, w.Dirty = 0, 0
	case !h.AsOf.IsZero():
		w.Age = int64(max(0, now.Sub(h.AsOf)))
	}
	return w
}

// ageSpread is the largest difference in age between heads that are summarized as one CommonAge.
const ageSpread = int64(time.Second)

// shorten adds the unchanged heads in quiet to the answer. Heads with no dirty bytes and a similar age
// are not listed but summarized as CommonAge. That is the greatest of their ages, so lag is never
// underreported.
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
