package gluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"tarn/agent/mirror"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// pingEvery is the interval between pings of a brick.
	pingEvery = time.Second
	// pingLate is the time after which an answer is late. A cut shows by that before another host can write
	// past this one: its idle connection fails no sooner than a second before mirror.Timeout.
	pingLate = time.Second / 2
	// settleTime is how long the heads of all hosts may take to connect to a brick that has returned.
	settleTime = 6 * time.Second
	// pingTimeout is how long a brick may take to answer. It exceeds mirror.Timeout, so it matters only
	// for a brick that hangs on a live host.
	pingTimeout = 5 * time.Second
	// maxHold is how long a connection waits for its brick. GlusterFS gives a call up after 30 minutes.
	maxHold = 10 * time.Minute
)

var errQuorum = errors.New("the NFS server has lost its quorum")

// client is a process that uses the bricks through a socket for each slot: a head or the healer. The
// replica's mu guards its fields.
type client struct {
	*task
	links [slots]*link
	heals bool // it is the healer, or the mount of lookUp, which is treated alike
	votes bool // it is that mount
	// starting marks the slots for whose first connection the process still waits before it serves.
	starting [slots]bool
	// quorum is the number of bricks below which the process is killed; 0 for the healer.
	quorum int
	// round counts how often the healer has lost a brick. It then loses all links of that round.
	round int

	// These are for heads only.
	applied int             // the quorum that is known to be in force; 0 during a change
	eager   bool            // eager locks may be in use
	rules   *tarnv1.Exports // in force
	serving bool
	locks   heldLocks // has a mutex of its own
}

// link is a client's connection to a brick.
type link struct {
	replica string
	up      bool // the brick has accepted the client
	round   int  // the client's when the link began
}

func (c *client) socket(slot int) string { return fmt.Sprintf("%s-%d", c.path, slot) }

func (c *client) purpose() mirror.Purpose {
	if c.heals {
		return mirror.ForHealer
	}
	return mirror.ForClients
}

func (c *client) connected(slot int) bool { return c.links[slot] != nil && c.links[slot].up }

// hasAllComplete reports whether has is true for each complete slot.
func (r *replica) hasAllComplete(has func(slot int) bool) bool {
	for i := range slots {
		if r.state(i) == complete && !has(i) {
			return false
		}
	}
	return true
}

// hasAll reports whether a client is connected in each slot that is not empty.
func (r *replica) hasAll(c *client) bool {
	for i := range slots {
		if r.state(i) != empty && !c.connected(i) {
			return false
		}
	}
	return true
}

// admits reports whether a client that has some bricks may also use a slot. A brick that is not complete
// is admitted only beside all complete ones. Otherwise it could be part of a quorum in which no brick
// records its missing writes, and an empty or old share would be served.
func (r *replica) admits(slot int, has func(slot int) bool) bool {
	all := r.want.GetMirror().GetSlots()
	for i, other := range all {
		// A partial brick also needs a leaving one that was complete: only that one records the writes that the third lacks.
		if all[slot].GetPartial() && r.inUse(i) && other.GetState() == leaving && !other.GetPartial() && !has(i) {
			return false
		}
	}
	return r.state(slot) == complete || r.inUse(slot) && r.hasAllComplete(has)
}

// usable counts the slots for which has is true and that count towards a quorum.
func (r *replica) usable(has func(slot int) bool) (n int) {
	for i := range slots {
		if has(i) && r.admits(i, has) {
			n++
		}
	}
	return n
}

// expected returns a test for the slots that a client has, or will have before it begins to serve.
func (r *replica) expected(c *client) func(slot int) bool {
	return func(slot int) bool { return c.connected(slot) || c.starting[slot] && r.reached(slot) }
}

// allows reports whether a client may be connected to a replica's brick in a slot.
func (r *replica) allows(c *client, slot int, replica string) bool {
	return r.member(slot) == replica && r.reached(slot) && r.admits(slot, c.connected)
}

// open registers a client and listens on its sockets. The caller must call release in any case.
func (r *replica) open(p part, c *client) (err error) {
	r.update(func() { r.clients[p] = c })
	for i := range slots {
		err = errors.Join(err, c.listen(c.socket(i), func(conn net.Conn) { r.carry(c, i, conn) }))
	}
	return err
}

// release ends a client.
func (r *replica) release(p part, c *client) {
	c.close()
	r.update(func() { delete(r.clients, p) })
}

// carry connects a client to the brick of a slot for as long as that is allowed.
func (r *replica) carry(c *client, slot int, conn net.Conn) {
	l := r.admit(c, slot)
	if l == nil {
		r.lose(c, slot, nil)
		return
	}
	ctx, cancel := r.while(c.ctx, func() bool { return l.round == c.round && r.allows(c, slot, l.replica) })
	defer cancel()
	slow := time.AfterFunc(patience, cancel)
	defer slow.Stop()
	var copying sync.WaitGroup
	locks := c.locks.newLink(r.share, slot)
	if c.heals {
		locks = nil
	}
	if brick, err := r.dial(ctx, l.replica, c.purpose()); err == nil {
		splice(&copying, conn, brick, locks, spliceEvents{
			accepted: func() {
				slow.Stop()
				r.update(func() { l.up, c.starting[slot] = ctx.Err() == nil, false })
			},
			calls:   func(sent call) bool { return r.passCall(ctx, c, slot, sent) },
			failed:  cancel,
			refused: func() bool { return c.heals || r.stopHeals(ctx) },
		})
		<-ctx.Done()
		_ = brick.Close() // the client has to repeat unanswered calls
	}
	r.lose(c, slot, l)
	locks.end()
	_ = conn.Close()
	copying.Wait()
}

// passCall returns when a client's call may go to a brick. It returns false if ctx ends first.
func (r *replica) passCall(ctx context.Context, c *client, slot int, sent call) bool {
	if c.votes {
		r.guardRemoval(ctx, slot, mayRemove, sent)
	} else if c.heals || sent.isHeal() {
		r.guardRemoval(ctx, slot, mayHeal, sent)
	}
	if c.heals {
		return true
	}
	if e, heals := healedName(sent); heals {
		r.suspect(e)
	}
	return r.await(ctx, func() bool { return r.agree(c.connected) })
}

// lose prepares a client for the end of a link, or for a refusal. It kills a head that would be left without
// its quorum. For any other head it waits until healers have lost this host's brick, the remaining bricks
// agree, and the head has stopped using eager locks. For the healer it waits until its other links have ended.
func (r *replica) lose(c *client, slot int, l *link) {
	var fatal bool
	r.update(func() {
		if c.starting[slot] = false; l != nil {
			if c.heals && l.up && l.round == c.round {
				c.round++
			}
			l.up = false
		}
		fatal = r.usable(r.expected(c)) < c.quorum
	})
	if fatal {
		c.end(errQuorum)
	}
	r.await(c.ctx, func() bool {
		if c.heals {
			return !slices.ContainsFunc(c.links[:], func(other *link) bool { return other != nil && other.up && other.round != c.round })
		}
		return (r.healers == 0 || !r.degraded(c)) && r.agree(r.expected(c))
	})
	if l != nil {
		r.await(c.ctx, func() bool { return !c.eager || r.hasAll(c) })
		r.update(func() { c.links[slot] = nil })
	}
}

// admit waits until a client may use a slot, and records the link. It returns nil for a refusal.
//
// GlusterFS retries only every three seconds, and logs each failure. So a connection is kept waiting,
// except the first of a head: the head does not serve before each slot has answered or refused.
func (r *replica) admit(c *client, slot int) (l *link) {
	r.awaitFor(c.ctx, maxHold, func() bool {
		if c.links[slot] == nil && r.allows(c, slot, r.member(slot)) {
			l = &link{replica: r.member(slot), round: c.round}
			c.links[slot] = l
		}
		return l != nil || c.starting[slot] && !(r.reached(slot) && r.admits(slot, r.expected(c)))
	})
	return l
}

// dial connects to the brick of a replica.
func (r *replica) dial(ctx context.Context, replica string, purpose mirror.Purpose) (net.Conn, error) {
	socket := r.brickSocket()
	switch {
	case replica != r.id:
		return r.config.Dial(ctx, r.id, replica, purpose)
	case purpose == mirror.ForHealer:
		socket = r.healerSocket()
	case purpose == mirror.ForBacklog:
		socket = r.backlogSocket()
	}
	return new(net.Dialer).DialContext(ctx, "unix", socket)
}

// watchSlot keeps track of whether the brick of a slot answers, until ctx ends.
func (r *replica) watchSlot(ctx context.Context, slot int) {
	var replica string
	for r.await(ctx, func() bool { replica = r.member(slot); return replica != "" }) {
		watched := replica
		same, cancel := r.while(ctx, func() bool { return r.member(slot) == watched })
		for delay := time.Duration(0); pause(same, delay); delay = min(delay+delay/4+20*time.Millisecond, time.Second) {
			err := r.ping(same, slot, watched)
			if r.holds(func() bool { return r.answering[slot] != "" }) {
				r.update(func() { r.answering[slot] = "" })
				if delay = 0; same.Err() == nil {
					r.log.Warn("a brick no longer answers", "brick", watched, "err", err)
				}
			}
		}
		cancel()
	}
}

// ping pings a brick over a connection of its own until that fails.
func (r *replica) ping(ctx context.Context, slot int, replica string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(pingTimeout, func() { cancel(fmt.Errorf("no answer for %s", pingTimeout)) })
	defer silent.Stop()
	conn, err := r.dial(ctx, replica, mirror.ForClients)
	if err != nil {
		return err
	}
	defer closeWith(ctx, conn)()
	send := func() { _ = writeRecord(conn, emptyCall(dumpProgram, procPing)) } // the read fails, too
	next := time.AfterFunc(0, send)
	defer next.Stop()
	late := time.AfterFunc(pingLate, func() { r.update(func() { r.late[slot] = true }) })
	defer late.Stop()
	for began := time.Now(); ; {
		if _, err := readRecord(conn); err != nil {
			return errors.Join(context.Cause(ctx), err)
		}
		late.Reset(pingEvery + pingLate)
		settled := time.Since(began) > settleTime
		if !r.holds(func() bool { return r.answering[slot] == replica && r.settled[slot] == settled && !r.late[slot] }) {
			r.update(func() { r.answering[slot], r.settled[slot], r.late[slot] = replica, settled, false })
		}
		next.Reset(pingEvery)
		silent.Reset(pingEvery + pingTimeout)
	}
}
