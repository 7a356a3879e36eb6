package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tarn/agent/hostparts"
	"tarn/agent/lease"
	"tarn/internal/loop"
)

// Names of the loops that the liveness check monitors.
const (
	loopWatch    = lease.BeatWatch
	loopRenewals = lease.BeatRenewals
	loopFollow   = "assignments"
	loopReports  = "reports"
	loopStreams  = "streams" // beats once, when the listener is open
)

// roundSlack is added to the time limit of each iteration, to allow for a busy machine.
const roundSlack = 30 * time.Second

// liveness records when each of the agent's loops began its current iteration. Unbounded waits that a
// restart would not cure, such as for a hung pool, do not count (see rest). Safe for concurrent use.
type liveness struct {
	// limits holds the longest time that an iteration of each loop may take, assuming that all its
	// calls time out. 0 means no limit.
	limits map[string]time.Duration
	now    func() time.Time

	mu      sync.Mutex
	began   map[string]time.Time // start of each loop's current iteration
	entered map[string]bool
	alone   string // the only loop that is expected to run; empty means all
}

func newLiveness(cfg Config) *liveness {
	l := cfg.Lease
	return &liveness{
		now: time.Now, began: map[string]time.Time{}, entered: map[string]bool{},
		limits: map[string]time.Duration{
			loopWatch:    l.Renew + roundSlack,
			loopRenewals: 3*l.Renew + l.Margin + roundSlack,
			loopFollow:   max(pollWait+pollGrace, hostparts.CallTimeout+loop.LongestBackoff) + roundSlack,
			loopReports:  cfg.ReportInterval + hostparts.CallTimeout + roundSlack,
		},
	}
}

// beat records that an iteration of a loop begins.
func (p *liveness) beat(loop string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.began[loop], p.entered[loop] = p.now(), true
}

// expectOnly declares that all loops but this one have stopped on purpose.
func (p *liveness) expectOnly(loop string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.alone = loop
	clear(p.began)
}

// rest suspends a loop's time limit until its next beat.
func (p *liveness) rest(loop string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.began, loop)
}

var errNotAlive = errors.New("no sign of life")

// check returns an error that names the loops that are overdue or have not started. The report loop
// need not have started, because it waits for the host's registration.
func (p *liveness) check() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for _, loop := range []string{loopWatch, loopRenewals, loopFollow, loopStreams} {
		if !p.entered[loop] && p.alone == "" {
			errs = append(errs, fmt.Errorf("%w: %s: not begun", errNotAlive, loop))
		}
	}
	now := p.now()
	for _, loop := range slices.Sorted(maps.Keys(p.began)) {
		if limit, took := p.limits[loop], now.Sub(p.began[loop]); limit > 0 && took > limit {
			errs = append(errs, fmt.Errorf("%w: %s: a round takes %s", errNotAlive, loop, took.Round(time.Second)))
		}
	}
	return errors.Join(errs...)
}

// Alive returns nil if the lease, assignment and report loops make progress and the stream listener is
// open. It does not block, and does not depend on the control plane being reachable. The error names
// the stalled loops; before Run it names all of them.
func (a *Agent) Alive(context.Context) error { return a.liveness.check() }
