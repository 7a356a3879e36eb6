package endpoint

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"time"

	"tarn/agent/export"
	"tarn/agent/netns"
)

const nfsPort = 2049

// checkEvery is the interval between checks of an endpoint for address conflicts and a responding
// server.
const checkEvery = 10 * time.Second

var errLease = errors.New("the lease has ended")

// life returns the remaining lifetime of the address: until the latest lease end of its members, or
// netns.Forever if it does not expire.
func (e *endpoint) life(s state) time.Duration {
	var last time.Duration
	for _, m := range s.Members {
		if !m.Inner {
			last = max(last, m.End)
		}
	}
	if last == 0 || !e.isService() && !e.config.FenceServers {
		return netns.Forever
	}
	return last - e.config.Clock()
}

// set calls method with the address's remaining lifetime. It checks the lease again afterwards,
// because the process may have been suspended in between, and disconnects the namespace if the lease
// has ended.
func (e *endpoint) set(s state, method func(time.Duration) error) (err error) {
	if life := e.life(s); life > 0 {
		err = method(life)
	}
	if e.life(s) <= 0 {
		return errors.Join(errLease, s.Namespace.Disconnect())
	}
	return err
}

// take makes sure that the endpoint has its address and that no other machine uses it. For a new or
// recovered address it has watch announce it and reset the connections of the waiting clients.
func (e *endpoint) take(ctx context.Context, waiting []string) error {
	fresh, err := e.connect()
	if err == nil && !fresh && e.suspect.Load() {
		err = e.check(ctx)
	}
	if err == nil && (e.suspect.Swap(false) || fresh) {
		select {
		case e.taken <- waiting:
		default:
		}
	}
	return err
}

func (e *endpoint) connect() (fresh bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.state()
	if err := e.set(s, s.Renew); err == nil || errors.Is(err, errLease) {
		return false, err
	}
	if err := s.Connect(); err != nil {
		return false, err
	}
	if err := s.Probe(); err != nil {
		return false, err
	}
	if err := e.set(s, s.Take); err != nil {
		return false, errors.Join(err, s.Namespace.Disconnect())
	}
	e.lockersNoted = false
	return true, nil
}

// renew extends the address's lifetime to the lease ends in ends, and reports whether the endpoint is
// healthy. It skips an endpoint that is locked for a change.
func (e *endpoint) renew(ends map[string]time.Duration) bool {
	if !e.mu.TryLock() {
		return true
	}
	defer e.mu.Unlock()
	s, changed := e.draft(), false
	if len(s.Members) == 0 || e.closed.Load() {
		return true
	}
	for at, m := range s.Members {
		if end, ok := ends[m.Replica]; ok && (end > m.End || end == 0 && m.End != 0) { // Apply may have set a later end
			m.End = end
			s.Members[at], changed = m, true
		}
	}
	if !changed && time.Since(e.renewed) < checkEvery/4 {
		return true
	}
	e.renewed = time.Now()
	if changed && e.save(s) != nil { // only the next process needs the file, so go on
		e.known.Store(&s)
	}
	return e.set(s, s.Renew) == nil && !e.suspect.Load() && e.server != nil && e.server.life.Err() == nil
}

// watch announces a newly taken address at growing intervals. After that it checks and announces the
// address regularly, since neighbours and switches may miss or forget an announcement.
func (e *endpoint) watch(ctx context.Context) {
	var waiting []string
	for pause := checkEvery; ; pause = min(max(3*pause, 50*time.Millisecond), checkEvery) {
		select {
		case <-ctx.Done():
			return
		case waiting = <-e.taken:
			pause = 0
		case <-time.After(pause - rand.N(pause/4+1)):
		}
		if pause == checkEvery && e.check(ctx) != nil {
			e.suspect.Store(true) // take reports it
			continue
		}
		switch s := e.state(); {
		case s.Announce() != nil, !e.isService(), s.InHost: // renew notices an address that is gone
		case pause < time.Second:
			s.Tickle(nfsPort, waiting)
		default:
			e.clients.Store(s.Clients(nfsPort))
		}
	}
}

// check probes for an address conflict, restores the routes to the address, and tests that the
// endpoint's NFS server responds.
func (e *endpoint) check(ctx context.Context) error {
	s := e.state()
	if err := cmp.Or(s.Probe(), s.Mend()); err != nil || s.InHost {
		return err
	}
	return s.Namespace.Do(func() error { return export.Ask(ctx, netip.AddrPortFrom(s.Address.Addr(), nfsPort).String(), 4) })
}
