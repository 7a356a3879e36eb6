package gluster

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"
)

var schedules = flag.Uint64("schedules", 2, "number of schedules of TestHostsFailInAnyOrder; each has its number as its seed")

// Hosts die and return under clients that write, create, rename and unlink, without time to heal in between.
func TestHostsFailInAnyOrder(t *testing.T) {
	for seed := range *schedules {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c, _, _, _ := three(t)
			l, chance := &ledger{}, rand.New(rand.NewPCG(seed, 0))
			stop := c.work(l, seed)
			c.progress(l, 6, time.Hour)
			c.kill(c.hosts[chance.IntN(slots)])
			c.progress(l, 1+chance.IntN(25), time.Hour) // one lost host stops no other
			for range 3 + chance.IntN(3) {
				c.strike(chance)
				c.progress(l, 1+chance.IntN(25), 2*startTogether)
			}
			c.startAll()
			c.serving()
			stop()
			c.settle(l)
			t.Logf("%d changes were acknowledged", l.done())
		})
	}
}

// progress waits for more acknowledged changes, or until a time has passed.
func (c *cluster) progress(l *ledger, more int, limit time.Duration) {
	c.t.Helper()
	goal, end := l.done()+more, time.Now().Add(limit)
	c.until(fmt.Sprint(goal, " changes"), func() bool { return l.done() >= goal || time.Now().After(end) })
}

// strike kills one host or all, or none. Then it starts all that are off, except one that it has killed.
func (c *cluster) strike(chance *rand.Rand) {
	victim, kind := c.members()[chance.IntN(len(c.members()))], []string{"host", "host", "brick first", "all", "none", "none"}[chance.IntN(6)]
	switch c.t.Log("strike:", kind, victim.ip); kind {
	case "brick first":
		if pid := victim.pid("brick-glusterfsd"); pid != 0 {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may not run yet
		}
		c.kill(victim)
	case "host":
		c.kill(victim)
	case "all":
		c.kill(c.members()...)
	default:
		victim = nil
	}
	c.startAll(victim)
}

func (c *cluster) startAll(except ...*host) {
	for _, h := range c.hosts {
		if h.off && !slices.Contains(except, h) {
			h.start()
		}
	}
}
