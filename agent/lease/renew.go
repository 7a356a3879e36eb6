package lease

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"tarn/agent/deadman/wire"
	tarnv1 "tarn/proto/tarn/v1"
)

// renewals is the renewal loop; it has one request in flight at a time. It requests all wanted shares
// once per Config.Every, and reacts at once when a new share is wanted. Because a full request is
// expensive, it then requests only the shares that are not held, unless the last successful full
// request is half an interval old. Such a partial request never delays the next full one.
func (k *Keeper) renewals(ctx context.Context) error {
	timer := time.NewTimer(k.config.Every)
	defer timer.Stop()
	failing := false
	fresh := k.config.Clock() - k.config.Every // start of the last successful full request
	due := k.config.Clock() + k.config.Every   // time of the next full request
	for {
		k.config.Beat(BeatRenewals)
		select {
		case <-ctx.Done():
			return nil
		case <-k.kick:
		case <-timer.C:
		}
		started := k.config.Clock()
		var err error
		if all := started-fresh >= k.config.Every/2; all {
			due = started + k.config.Every
			if err = k.renew(ctx, true); err == nil {
				fresh = started
			}
		} else {
			err = k.renewWithin(ctx, due-started)
		}
		if ctx.Err() != nil {
			return nil
		}
		failing = k.logRenewal(err, failing)
		timer.Reset(max(due-k.config.Clock(), shortest/5))
	}
}

// renewWithin requests the shares that are not held, with the timeout patience.
func (k *Keeper) renewWithin(ctx context.Context, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return k.renew(ctx, false)
}

// logRenewal logs the first of a series of failures, and the recovery. It reports whether err is a
// failure.
func (k *Keeper) logRenewal(err error, failing bool) bool {
	if err != nil && !failing {
		k.config.Logger.Warn("lease was not renewed", "err", err)
	}
	if err == nil && failing {
		k.config.Logger.Info("lease is renewed again")
	}
	return err != nil
}

var (
	errStale     = errors.New("answer carries another nonce")
	errUnguarded = errors.New("dead-man did not confirm the new deadline")
)

// renew sends one request and applies the response. A host that wants no shares sends requests too:
// the leader uses them to detect a second copy of the agent, whose reports must not count.
func (k *Keeper) renew(ctx context.Context, all bool) error {
	asked, token, ok := k.request(all)
	if !ok {
		return nil
	}
	resp, again, err := k.ask(ctx, k.message(asked, token))
	if len(asked.Shares) == 0 && err != nil {
		return nil // no lease depends on this request
	}
	if err != nil {
		k.config.Renewed("failed")
		return err
	}
	granted, until, err := asked.Judge(resp)
	if err != nil {
		k.config.Renewed("stale")
		return err
	}
	if k.recordSession(resp); len(asked.Shares) == 0 || resp.GetAnotherLife() {
		return nil
	}
	if again {
		return k.renew(ctx, all)
	}
	k.revoke(resp.GetRevoked(), asked)
	k.guardEnded(ctx)
	k.taking.Lock()
	defer k.taking.Unlock()
	if err := k.arm(ctx, withoutStanding(granted, resp), until); err != nil {
		k.config.Renewed("unguarded")
		return errors.Join(errUnguarded, err)
	}
	k.take(granted, asked, until, resp)
	if len(granted) < len(asked.Shares) {
		k.config.Renewed("partial")
		return nil
	}
	k.config.Renewed("renewed")
	return nil
}

func (k *Keeper) ask(ctx context.Context, req *tarnv1.RenewLeaseRequest) (resp *tarnv1.RenewLeaseResponse, again bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*k.config.Every)
	defer cancel()
	return k.last.Renew(ctx, k.config.Renewer, req)
}

// recordSession stores the session token and the grace period of a response. Only the response that
// the Keeper waited for may be passed: with any other token the leader would take this agent for a
// second copy. If the leader reports a second copy, recordSession releases all rights.
func (k *Keeper) recordSession(resp *tarnv1.RenewLeaseResponse) {
	if resp.GetAnotherLife() {
		k.Release()
		k.config.Renewed("another_life")
		k.config.AnotherLife()
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.token, k.grace = resp.GetToken(), resp.GetGrace().AsDuration()
}

// request returns a request with a new nonce, for all wanted shares or only for those that are not
// held, and the token to echo. ok is false before the first Want and after Release.
func (k *Keeper) request(all bool) (asked Asked, token []byte, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.grants.released || !k.heard {
		return Asked{}, nil, false
	}
	k.nonce++
	defer clear(k.outdated)
	if all {
		return k.grants.Ask(k.nonce, k.config.Clock()), k.token, true
	}
	return Asked{Nonce: k.nonce, Shares: k.unsure(), Sent: k.config.Clock()}, k.token, true
}

func (k *Keeper) message(asked Asked, token []byte) *tarnv1.RenewLeaseRequest {
	req := &tarnv1.RenewLeaseRequest{HostId: k.config.HostID, SessionId: k.config.SessionID, Nonce: asked.Nonce, Echo: token}
	for _, id := range slices.Sorted(maps.Keys(asked.Shares)) { // LastGrant compares them in order
		s := asked.Shares[id]
		req.Shares = append(req.Shares, &tarnv1.LeaseShare{ShareId: s.ShareID, ReplicaId: id, Epoch: s.Epoch})
	}
	return req
}

// arm sends the new deadline to the guard and waits for its confirmation, which must precede any use
// of the lease.
func (k *Keeper) arm(ctx context.Context, shares []Share, until time.Duration) error {
	armed := make([]wire.Armed, len(shares))
	for i, s := range shares {
		armed[i] = wire.Armed{Target: s.Target, Deadline: until}
	}
	return k.guard(ctx, armed)
}

func (k *Keeper) guard(ctx context.Context, armed []wire.Armed) error {
	if k.config.Guard == nil || len(armed) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, k.config.Margin)
	defer cancel()
	return k.config.Guard.Arm(ctx, armed)
}

func (k *Keeper) take(granted []Share, asked Asked, until time.Duration, answer *tarnv1.RenewLeaseResponse) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.grants.Take(granted, asked, until)
	if standing := k.grants.Stand(answer, asked); len(standing) > 0 && k.config.Guard != nil {
		k.config.Guard.Disarm(standing...)
	}
	k.announceOf(maps.Keys(asked.Shares))
}

func (k *Keeper) revoke(revoked []*tarnv1.LeaseShare, asked Asked) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.grants.Revoke(revoked, asked)
	k.announceOf(maps.Keys(asked.Shares))
}
