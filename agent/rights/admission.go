package rights

import (
	"cmp"
	"context"
	"slices"
	"time"

	"connectrpc.com/connect"

	"tarn/agent/lease"
	"tarn/controlplane/client"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// EndStandingIfRejected ends the standing rights and all pledging if err shows that the control plane has rejected this
// agent: the host was removed or revoked, or another machine is registered as this host.
func (l *Holder) EndStandingIfRejected(ctx context.Context, err error) {
	_, follower := client.Detail[*tarnv1.NotLeader](err)
	switch code := connect.CodeOf(err); {
	case err == nil:
		l.refused.Store(nil)
		l.turnedAway.Store(false)
		l.pledger.setRejected(false)
	case follower || !connect.IsWireError(err):
		l.refused.Store(nil)
	case isRevoked(err), code == connect.CodeNotFound:
		l.turnAway(ctx)
	case code == connect.CodeFailedPrecondition:
		l.pledger.setRejected(true)
		l.refused.CompareAndSwap(nil, new(time.Now()))
		if l.RefusedForGood() || slices.ContainsFunc(l.Rights(false), func(r lease.Right) bool { return !r.Terms.AfterBoot }) {
			l.endRights(ctx)
		}
	default:
		l.refused.Store(nil)
	}
}

// TurnAwayIfRevoked ends all rights if err shows that the host's identity is revoked.
func (l *Holder) TurnAwayIfRevoked(ctx context.Context, err error) {
	if isRevoked(err) {
		l.turnAway(ctx)
	}
}

// isRevoked reports whether a node has refused a call because the host's identity is revoked.
func isRevoked(err error) bool {
	_, revoked := client.Detail[*tarnv1.IdentityRevoked](err)
	return revoked
}

// turnAway takes a node's final refusal. The agent then has no rights and resumes no work, until a leader admits it.
func (l *Holder) turnAway(ctx context.Context) {
	l.turnedAway.Store(true)
	l.pledger.setRejected(true)
	l.endRights(ctx)
}

func (l *Holder) endRights(ctx context.Context) {
	l.EndStanding(ctx)
	l.DropDormant()
	l.SaveSoon()
}

// RefusedForGood reports whether the refusals are more than the wait after a boot, which each leader begins anew.
func (l *Holder) RefusedForGood() bool {
	since := l.refused.Load()
	return l.turnedAway.Load() || since != nil && (l.renewed.Load() != nil || time.Since(*since) > l.longestWait())
}

// longestWait is the longest time for which a leader refuses a host that it then admits.
func (l *Holder) longestWait() time.Duration { return 4*l.cfg.Lease.Duration + loop.LongestBackoff }

// endedRenewal is the outcome of asking all nodes to renew a certificate that has ended.
type endedRenewal struct {
	at       time.Time
	answered bool
	// deniedSince is when the nodes began to deny the renewal, or zero.
	deniedSince time.Time
}

// NoteEndedRenewal takes the answers of the nodes to the renewal of an ended certificate, with which no other call gets
// through. A new leader denies it for a moment, and one before 0.8 does not say which denials are final.
func (l *Holder) NoteEndedRenewal(ctx context.Context, answers []error) {
	denies := func(err error) bool { return connect.CodeOf(err) == connect.CodePermissionDenied }
	renewed := slices.Contains(answers, nil)
	now := &endedRenewal{at: time.Now(), answered: renewed || slices.ContainsFunc(answers, connect.IsWireError)}
	if !renewed && slices.ContainsFunc(answers, denies) {
		now.deniedSince = now.at
		if last := l.endedRenewal.Load(); last != nil && !last.deniedSince.IsZero() {
			now.deniedSince = last.deniedSince
		}
	}
	l.endedRenewal.Store(now)
	if slices.ContainsFunc(answers, isRevoked) || !now.deniedSince.IsZero() && time.Since(now.deniedSince) > l.longestWait() {
		l.turnAway(ctx)
	}
}

// IsAlone reports whether the rights of an earlier boot may be used: no leader has refused this agent, and no node that could
// refuse it is answering the renewal of its certificate. No silence counts that is from before notBefore.
func (l *Holder) IsAlone(notBefore, certificateEnds time.Time) bool {
	last := l.endedRenewal.Load()
	switch {
	case l.Rejected() || time.Now().Before(notBefore):
		return false
	case time.Now().After(certificateEnds):
		return last != nil && !last.answered && last.at.After(notBefore)
	}
	return last == nil || time.Since(last.at) > l.cfg.Lease.Duration+loop.LongestBackoff // the time to register with the new one
}

// TurnedAway reports whether a node has refused this agent for good, and no leader has admitted it since.
func (l *Holder) TurnedAway() bool { return l.turnedAway.Load() }

// Rejected reports whether the leader's last answer was a refusal, which may be temporary.
func (l *Holder) Rejected() bool { return l.pledger.isRejected() }

// WithoutLeader returns the time since a leader last answered, or since the agent's start. It is 0 while one answers.
func (l *Holder) WithoutLeader() time.Duration {
	silence := time.Since(*cmp.Or(l.renewed.Load(), &l.pledger.started))
	if silence <= l.cfg.Lease.Renew*3/2 || l.refused.Load() != nil {
		return 0
	}
	return silence
}
