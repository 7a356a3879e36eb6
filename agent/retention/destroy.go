package retention

import (
	"context"
	"errors"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// destroy destroys the listed snapshots by name in one call. The caller must have just verified their
// GUIDs. If the call fails, destroy tries each snapshot separately.
func (p *Pruner) destroy(ctx context.Context, a *tarnv1.Assignment, why Reason, list []zfs.Version, o *Outcome) error {
	if list = p.doom(list); len(list) == 0 { // Spare may have been called since the decision
		return nil
	}
	defer p.doom(nil)
	g := p.guard(a, o.Left)
	if g.Destroy(ctx, p.cfg.Engine, why, p.cfg.Dataset, list...) != nil {
		if err := p.destroyEach(ctx, g, why, list, o); err != nil {
			return err
		}
	}
	left, err := p.versions(ctx)
	if err != nil {
		return err
	}
	o.Left, o.Destroyed = left, max(0, len(o.Left)-len(left))
	return nil
}

func (p *Pruner) guard(a *tarnv1.Assignment, versions zfs.History) Guard {
	g := Guard{Assignment: a, Now: p.now(versions)}
	if p.cfg.Received != nil {
		g.Received = p.cfg.Received()
	}
	if p.cfg.Taken != nil {
		g.Taken = p.cfg.Taken()
	}
	return g
}

// destroyEach destroys snapshots one at a time. A snapshot that is held, cloned or busy is skipped for
// a while, because a retry every minute would cost a process each time to no effect.
func (p *Pruner) destroyEach(ctx context.Context, g Guard, why Reason, list []zfs.Version, o *Outcome) error {
	for _, v := range list {
		err := g.Destroy(ctx, p.cfg.Engine, why, p.cfg.Dataset, v)
		if errors.Is(err, zfs.ErrBusy) && p.cfg.Evict != nil {
			p.cfg.Evict(ctx, []string{v.Name})
			err = g.Destroy(ctx, p.cfg.Engine, why, p.cfg.Dataset, v)
		}
		if err == nil || errors.Is(err, zfs.ErrNotExist) {
			continue
		}
		reason := whyKept(err)
		o.Refused = append(o.Refused, reason)
		if reason == "error" {
			return err
		}
		p.leaveAlone(v, err)
	}
	return nil
}

// leaveAlone logs why a snapshot could not be removed, and postpones the next attempt.
func (p *Pruner) leaveAlone(v zfs.Version, why error) {
	pause := refusedFor
	if errors.Is(why, zfs.ErrBusy) {
		pause = busyFor
	}
	p.refused[v.GUID] = refusal{until: time.Now().Add(pause), why: why.Error()}
	p.cfg.Logger.Warn("a snapshot that retention would remove stays", "snapshot", v.Name, "err", why)
}

// whyKept classifies the error of a failed destroy. It returns "error" for an unexpected one.
func whyKept(err error) string {
	switch {
	case errors.Is(err, zfs.ErrHeld):
		return "held"
	case errors.Is(err, zfs.ErrHasClones):
		return "clones"
	case errors.Is(err, zfs.ErrBusy):
		return "busy"
	}
	return "error"
}
