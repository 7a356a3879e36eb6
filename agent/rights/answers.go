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

// NoteAnswer takes the result of a registration, or of the renewal of a lease.
func (l *Holder) NoteAnswer(ctx context.Context, err error) { l.apply(ctx, answerOf(err)) }

// NoteOtherAnswer takes the result of a call that any node may answer. Only a revocation counts.
func (l *Holder) NoteOtherAnswer(ctx context.Context, err error) {
	if isRevoked(err) {
		l.apply(ctx, removed)
	}
}

// NoteEndedRenewal takes the results of asking all nodes to renew a certificate that has ended.
func (l *Holder) NoteEndedRenewal(ctx context.Context, results []error) {
	l.apply(ctx, certificateAnswerOf(results))
	if slices.ContainsFunc(results, isRevoked) {
		l.apply(ctx, removed)
	}
}

func answerOf(err error) answer {
	_, follower := client.Detail[*tarnv1.NotLeader](err)
	switch code := connect.CodeOf(err); {
	case err == nil:
		return accepted
	case follower || !connect.IsWireError(err):
		return noVerdict
	case isRevoked(err), code == connect.CodeNotFound:
		return removed
	case code == connect.CodeFailedPrecondition:
		return refusal
	}
	return noVerdict
}

func certificateAnswerOf(results []error) answer {
	switch {
	case slices.Contains(results, nil):
		return certificateAnswered
	case slices.ContainsFunc(results, func(err error) bool { return connect.CodeOf(err) == connect.CodePermissionDenied }):
		return certificateDenied
	case slices.ContainsFunc(results, connect.IsWireError):
		return certificateAnswered
	}
	return certificateUnanswered
}

// isRevoked reports whether a node has refused a call because the host's identity is revoked.
func isRevoked(err error) bool {
	_, revoked := client.Detail[*tarnv1.IdentityRevoked](err)
	return revoked
}

// apply is the only function that changes the admission.
func (l *Holder) apply(ctx context.Context, a answer) {
	e := event{answer: a, at: time.Now(), hadLease: l.renewed.Load() != nil}
	if a == refusal {
		e.hasRightOfThisBoot = slices.ContainsFunc(l.keeper.Rights(false), func(r lease.Right) bool { return !r.Terms.AfterBoot })
	}
	l.mu.Lock()
	next, rightsEnd := l.admission.next(e)
	l.admission = next
	l.mu.Unlock()
	if rightsEnd {
		l.keeper.EndStanding(ctx)
		l.DropDormant()
		l.SaveSoon()
	}
}

func (l *Holder) current() admission {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.admission
}

// Admission returns whether the control plane accepts this agent.
func (l *Holder) Admission() Admission { return l.current().state }

// UseDormantIfAlone resumes the rights from an earlier boot if no leader can be reached, and returns their assignments. It
// resumes none before notBefore.
func (l *Holder) UseDormantIfAlone(notBefore, certificateEnds time.Time) []*tarnv1.Assignment {
	wait := bootWait{ends: notBefore, certificateEnds: certificateEnds, toRegister: l.cfg.Lease.Duration + loop.LongestBackoff}
	if !l.current().isAlone(time.Now(), wait) {
		return nil
	}
	return l.saved.wake(true)
}

// WithoutLeader returns the time since a leader last answered, or since the agent's start. It is 0 while one answers.
func (l *Holder) WithoutLeader() time.Duration {
	silence := time.Since(*cmp.Or(l.renewed.Load(), &l.pledger.started))
	if silence <= l.cfg.Lease.Renew*3/2 || !l.current().refusedSince.IsZero() {
		return 0
	}
	return silence
}
