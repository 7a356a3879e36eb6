package lease

import (
	"context"
	"maps"
	"time"

	"tarn/agent/deadman/wire"
	"tarn/internal/loop"
)

// askCopies asks for pledges once per Config.Every while a lease is not renewed, and extends it by them. It goes by
// the lease's age: after a request to the leader has timed out, it would be too late.
func (k *Keeper) askCopies(ctx context.Context) error {
	ticker := time.NewTicker(k.config.Every / 4)
	defer ticker.Stop()
	for due := time.Duration(0); ; {
		if now := k.config.Clock(); now >= due {
			if questions := k.questions(now); len(questions) > 0 {
				k.config.AskCopies(questions)
				due = now + k.config.Every*7/8
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-k.pledged:
			k.extend(ctx)
		}
	}
}

func (k *Keeper) questions(now time.Duration) map[string][]Question {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.grants.Questions(now - k.config.Every*5/4)
}

// Pledged takes the pledges of one host. sent is a time on the Keeper's clock before the questions left this host.
func (k *Keeper) Pledged(given []Question, sent time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, q := range given {
		k.grants.Pledged(q, sent)
	}
	loop.Wake(k.pledged)
}

func (k *Keeper) extend(ctx context.Context) {
	k.taking.Lock()
	defer k.taking.Unlock()
	k.mu.Lock()
	all := k.grants.Extensions(k.config.Clock())
	k.mu.Unlock()
	armed := make([]wire.Armed, len(all))
	for i, e := range all {
		armed[i] = wire.Armed{Target: e.share.Target, Deadline: e.until}
	}
	if err := k.guard(ctx, armed); err != nil {
		k.config.Logger.Warn("pledges did not extend the lease", "err", err)
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.grants.Extend(all)
	k.announce()
}

// Lists returns the lists under which a right runs, or could be extended.
func (k *Keeper) Lists() map[List]bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.grants.Lists(k.config.Clock())
}

// Refresh asks the leader at once for the present terms of a share or a group.
func (k *Keeper) Refresh(owner string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.outdated[owner] = true
	k.renewSoon()
}

// unsure returns the shares that are not held, or whose terms are outdated. The caller holds k.mu.
func (k *Keeper) unsure() map[string]Share {
	shares := maps.Clone(k.lacking)
	if len(k.outdated) > 0 {
		for id, g := range k.grants.byReplica {
			if k.outdated[id] || k.outdated[g.terms.Owner] {
				shares[id] = g.share
			}
		}
	}
	return shares
}
