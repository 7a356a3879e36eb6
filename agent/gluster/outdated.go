package gluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"tarn/agent/mirror"
	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// question is asked of a brick's host.
type question uint32

const (
	// goOnWithout records the slot as outdated. The record stays at least as long as the connection.
	goOnWithout question = iota
	// isHealed asks whether the brick has no backlog for the slot.
	isHealed
	// mayRemove asks whether a name may be removed from the brick. Its texts are the fields of an entry.
	mayRemove
	// mayHeal is mayRemove for an ordinary heal, which may also remove a directory, or a name that is gone.
	mayHeal
)

var errOutdated = errors.New("one of them is outdated, and can be healed only beside a third")

// outdated is a host's record of the one other brick that may lack writes.
type outdated struct {
	// mu is held while the record is read, decided on and changed.
	mu sync.Mutex
	// holders counts the hosts that are going on without that brick, and grants all that ever did.
	holders, grants int
}

// outdatedFile has the id of that brick's replica. It is not on the pool, which may be full. If it is lost, the brick's
// backlog still tells.
func (r *replica) outdatedFile() string  { return r.logs + "/outdated" }
func (r *replica) backlogSocket() string { return r.dir + "/backlog" }

// outdatedSlot returns the slot that the record names, or -1.
func (r *replica) outdatedSlot() (slot int) {
	id, _ := os.ReadFile(r.outdatedFile()) // see there
	if r.locked(func() { slot, _ = mirror.Slot(r.want.GetMirror(), string(id)) }); len(id) == 0 {
		return -1
	}
	return slot
}

// ask returns the connection on which the host of a slot has said yes. The question is a ping with arguments, and the
// answer repeats it.
func (r *replica) ask(ctx context.Context, slot int, q question, about int, texts ...string) (net.Conn, error) {
	var asked string
	r.locked(func() { asked = r.member(slot) })
	conn, err := r.dial(ctx, asked, mirror.ForBacklog)
	if err != nil {
		return nil, fmt.Errorf("replica %s cannot be asked: %w", asked, err)
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	ping := append(emptyCall(dumpProgram, procPing), words(uint32(q), uint32(about))...)
	for _, text := range texts {
		ping = appendOpaque(ping, text)
	}
	_ = writeRecord(conn, ping) // the read fails, too
	record, err := readRecord(conn)
	if answer, _ := decodeReply(record); err == nil && answer.result == 0 && question(answer.errno) == q {
		return conn, nil
	}
	if _ = conn.Close(); err != nil {
		return nil, fmt.Errorf("replica %s does not answer: %w", asked, err)
	}
	return nil, errOutdated
}

// answer serves one question.
func (r *replica) answer(ctx context.Context, conn net.Conn) {
	record, err := readRecord(conn)
	c := decodeCall(record)
	q, about := question(c.arguments.word()), c.arguments.word()
	switch {
	case err != nil || about >= slots:
		return
	case q == isHealed:
		err = r.checkNoBacklog(ctx, int(about))
	case q == mayRemove || q == mayHeal:
		if err := r.saveOutvoted(ctx, q, entry{string(c.arguments.opaque()), string(c.arguments.opaque())}); err != nil {
			r.log.Warn("a name is not repaired, because its file cannot be saved", "err", err)
			return
		}
	case q == goOnWithout:
		if err = r.recordOutdated(ctx, int(about)); err == nil {
			defer r.outdated.release()
		}
	default: // of a later version
		return
	}
	var result uint32
	if errors.Is(err, errOutdated) {
		result = 1
	} else if err != nil {
		r.log.Warn("it is not known which bricks are up to date", "err", err)
		return
	}
	if writeRecord(conn, words(c.xid, 1, 0, 0, 0, 0, result, uint32(q))) == nil {
		_, _ = io.Copy(io.Discard, conn) // until the caller ends
	}
}

// checkNoBacklog scans the brick's index anew.
func (r *replica) checkNoBacklog(ctx context.Context, slot int) error {
	only := &tarnv1.Mirror{Slots: make([]*tarnv1.MirrorSlot, slots)}
	only.Slots[slot] = &tarnv1.MirrorSlot{State: complete}
	files, err := r.scan(ctx, only)
	if files[slot] > 0 {
		return errOutdated
	}
	return err
}

// recordOutdated records a slot durably, unless the remaining brick is outdated: by the record, or by a backlog, which a full
// brick gets without one. After a success the caller must call release.
func (r *replica) recordOutdated(ctx context.Context, absent int) error {
	r.outdated.mu.Lock()
	defer r.outdated.mu.Unlock()
	var own int
	var id string
	r.locked(func() { own, id = r.slot, r.want.GetMirror().GetSlots()[absent].GetReplicaId() })
	recorded := r.outdatedSlot()
	if recorded >= 0 && recorded != absent || own < 0 || own == absent {
		return errOutdated
	}
	// A recorded brick that is back takes writes again, so a full one can have missed some since. While it is away, a backlog
	// could not be healed, and a refusal would stop the share.
	usesIt := func(c *client) bool { return c.connected(absent) }
	if recorded < 0 || r.holds(func() bool { return slices.ContainsFunc(r.heads(), usesIt) }) {
		const sumOfSlots = 0 + 1 + 2
		if err := r.checkNoBacklog(ctx, sumOfSlots-own-absent); err != nil {
			return err
		}
	}
	if recorded < 0 {
		if err := errors.Join(durable.Replace(r.outdatedFile(), []byte(id)), durable.SyncDir(filepath.Dir(r.logs))); err != nil {
			return err
		}
	}
	r.outdated.holders++
	r.outdated.grants++
	return nil
}

func (o *outdated) release() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.holders--
}

// endOutdated removes the record when no host goes on without that brick, and neither of the others has a backlog for it. It
// returns the slot if that stays outdated although its brick answers, and otherwise -1.
func (r *replica) endOutdated(ctx context.Context) int {
	o := &r.outdated
	o.mu.Lock()
	slot, holders, grants := r.outdatedSlot(), o.holders, o.grants
	o.mu.Unlock()
	if slot < 0 || !r.holds(func() bool { return r.reached(slot) }) {
		return -1
	} else if holders > 0 || !r.holds(r.reachedAll) {
		return slot
	}
	for _, other := range []int{(slot + 1) % slots, (slot + 2) % slots} {
		conn, err := r.ask(ctx, other, isHealed, slot)
		if err != nil {
			return slot
		}
		_ = conn.Close() // it has answered
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.grants != grants || durable.Replace(r.outdatedFile(), nil) != nil {
		return slot
	}
	return -1
}
