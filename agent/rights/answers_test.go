package rights

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	"tarn/agent/conf"
	"tarn/agent/lease"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

func wireError(code connect.Code, revoked bool) error {
	err := connect.NewWireError(code, errors.New("refused"))
	if detail, _ := connect.NewErrorDetail(&tarnv1.IdentityRevoked{}); revoked {
		err.AddDetail(detail)
	}
	return err
}

func TestAnswersToAnEndedCertificate(t *testing.T) {
	silence := connect.NewError(connect.CodeUnavailable, errors.New("no answer"))
	denial := wireError(connect.CodePermissionDenied, false)
	for name, c := range map[string]struct {
		answers           []error
		lasts             time.Duration
		alone, turnedAway bool
	}{
		"no node answers":      {answers: []error{silence, silence}, alone: true},
		"a node has no leader": {answers: []error{silence, wireError(connect.CodeUnavailable, false)}, lasts: time.Hour},
		"a new leader waits":   {answers: []error{denial}, lasts: 20 * time.Second},
		"the denial lasts":     {answers: []error{denial}, lasts: time.Minute, turnedAway: true},
		"the host is removed":  {answers: []error{silence, wireError(connect.CodePermissionDenied, true)}, turnedAway: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &Holder{cfg: Settings{Lease: conf.Config{}.Defaults().Lease}, pledger: &pledger{}, saved: &savedRights{}}
			l.keeper, _ = lease.NewKeeper(lease.Config{HostID: "h", SessionID: "s", Renewer: renewer{}, Every: time.Second, Margin: time.Second})
			l.admission.patience = 4*l.cfg.Lease.Duration + loop.LongestBackoff
			ended := time.Now().Add(-time.Hour)
			l.NoteEndedRenewal(t.Context(), c.answers)
			time.Sleep(c.lasts)
			l.NoteEndedRenewal(t.Context(), c.answers)
			if alone := l.current().isAlone(time.Now(), bootWait{ends: ended, certificateEnds: ended}); alone != c.alone || l.Admission().IsFinal() != c.turnedAway {
				t.Errorf("%s: alone %t, turned away %t", name, alone, l.Admission().IsFinal())
			}
			if time.Sleep(time.Second); l.current().isAlone(time.Now(), bootWait{ends: time.Now(), certificateEnds: ended}) {
				t.Errorf("%s: a silence counts that may be from before the network was up", name)
			}
		})
	}
}

func TestMeaningOfAnswers(t *testing.T) {
	follower := connect.NewWireError(connect.CodeFailedPrecondition, errors.New("not the leader"))
	detail, _ := connect.NewErrorDetail(&tarnv1.NotLeader{})
	follower.AddDetail(detail)
	for _, c := range []struct {
		err  error
		want answer
	}{
		{nil, accepted},
		{wireError(connect.CodeFailedPrecondition, false), refusal},
		{wireError(connect.CodeNotFound, false), removed},
		{wireError(connect.CodePermissionDenied, true), removed},
		{wireError(connect.CodePermissionDenied, false), noVerdict},
		{wireError(connect.CodeUnavailable, false), noVerdict},
		{connect.NewError(connect.CodeNotFound, errors.New("a proxy's")), noVerdict},
		{follower, noVerdict},
	} {
		if got := answerOf(c.err); got != c.want {
			t.Errorf("%v means %d, want %d", c.err, got, c.want)
		}
	}
}

func TestOneRenewalOfACertificateOutweighsADenial(t *testing.T) {
	if got := certificateAnswerOf([]error{wireError(connect.CodePermissionDenied, false), nil}); got != certificateAnswered {
		t.Errorf("it means %d", got)
	}
}

func TestTimeWithoutALeader(t *testing.T) {
	for name, c := range map[string]struct {
		silence, want time.Duration
		refused       bool
	}{
		"the next renewal is not late yet": {silence: 3 * time.Second},
		"it is late":                       {silence: 4 * time.Second, want: 4 * time.Second},
		"a leader refuses the agent":       {silence: time.Minute, refused: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &Holder{pledger: &pledger{started: time.Now().Add(-c.silence)}}
			l.cfg.Lease.Renew = 2 * time.Second
			if c.refused {
				l.admission.refusedSince = time.Now()
			}
			if got := l.WithoutLeader(); got != c.want {
				t.Errorf("%s: %v", name, got)
			}
		})
	}
}
