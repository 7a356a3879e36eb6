package pools

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// purgeAgain is the delay before a failed purge is retried.
const purgeAgain = 30 * time.Second

// Purges carries out the orders to destroy divergent copies, and reports each outcome until the
// control plane withdraws the order. Safe for concurrent use.
type Purges struct {
	// do destroys one copy. It returns nil only if the copy is completely gone.
	do func(context.Context, *tarnv1.PurgeOrder) error
	// tried is called with the result of each attempt, for metrics.
	tried func(result string)
	// told is called when there is something new to report.
	told func()
	log  *slog.Logger
	kick chan struct{}

	mu     sync.Mutex
	orders []*tarnv1.PurgeOrder
	went   map[uint64]*tarnv1.PurgeReport // outcome of the last attempt, by GUID
}

// NewPurges returns a Purges that destroys copies with do. It calls tried with the result of each
// attempt, and told when there is a new outcome to report.
func NewPurges(do func(context.Context, *tarnv1.PurgeOrder) error, tried func(string), told func(), log *slog.Logger) *Purges {
	return &Purges{do: do, tried: tried, told: told, log: log, kick: make(chan struct{}, 1), went: map[uint64]*tarnv1.PurgeReport{}}
}

// Want replaces the current orders, and forgets the outcomes of withdrawn ones.
func (p *Purges) Want(orders []*tarnv1.PurgeOrder) {
	p.mu.Lock()
	p.orders = orders
	for guid := range p.went {
		if !slices.ContainsFunc(orders, func(o *tarnv1.PurgeOrder) bool { return o.GetGuid() == guid }) {
			delete(p.went, guid)
		}
	}
	p.mu.Unlock()
	loop.Wake(p.kick)
}

// Reports returns the last outcome of each current order that has been attempted.
func (p *Purges) Reports() []*tarnv1.PurgeReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	var list []*tarnv1.PurgeReport
	for _, o := range p.orders {
		if r := p.went[o.GetGuid()]; r != nil {
			list = append(list, r)
		}
	}
	return list
}

// Run carries out orders until ctx ends.
func (p *Purges) Run(ctx context.Context) error {
	timer := time.NewTimer(purgeAgain)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.kick:
		case <-timer.C:
		}
		for _, o := range p.open() {
			p.note(ctx, o, p.do(ctx, o))
		}
		timer.Reset(purgeAgain)
	}
}

// open returns the orders that have not succeeded yet.
func (p *Purges) open() []*tarnv1.PurgeOrder {
	p.mu.Lock()
	defer p.mu.Unlock()
	var list []*tarnv1.PurgeOrder
	for _, o := range p.orders {
		if !p.went[o.GetGuid()].GetGone() {
			list = append(list, o)
		}
	}
	return list
}

// note logs and stores the outcome of one attempt.
func (p *Purges) note(ctx context.Context, o *tarnv1.PurgeOrder, err error) {
	if ctx.Err() != nil {
		return // interrupted, so the outcome is unknown
	}
	r := &tarnv1.PurgeReport{Guid: o.GetGuid(), Gone: err == nil}
	if err != nil {
		p.tried("failed")
		r.Error = err.Error()
		p.log.Warn("divergent copy could not be purged", "guid", o.GetGuid(), "dataset", o.GetDataset(), "err", err)
	} else {
		p.tried("ok")
		p.log.Warn("divergent copy purged", "guid", o.GetGuid(), "dataset", o.GetDataset(), "by", o.GetRequestedBy(),
			"at", o.GetRequestedAt().AsTime(), "reason", o.GetReason())
	}
	p.mu.Lock()
	p.went[o.GetGuid()] = r
	p.mu.Unlock()
	p.told()
}
