package rights

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	"tarn/agent/conf"
	"tarn/agent/lease"
	tarnv1 "tarn/proto/tarn/v1"
)

func refusal(code connect.Code, revoked bool) error {
	err := connect.NewWireError(code, errors.New("refused"))
	if detail, _ := connect.NewErrorDetail(&tarnv1.IdentityRevoked{}); revoked {
		err.AddDetail(detail)
	}
	return err
}

func TestAnswersToAnEndedCertificate(t *testing.T) {
	silence := connect.NewError(connect.CodeUnavailable, errors.New("no answer"))
	denial := refusal(connect.CodePermissionDenied, false)
	for name, c := range map[string]struct {
		answers           []error
		lasts             time.Duration
		alone, turnedAway bool
	}{
		"no node answers":           {answers: []error{silence, silence}, alone: true},
		"a node has no leader":      {answers: []error{silence, refusal(connect.CodeUnavailable, false)}, lasts: time.Hour},
		"a new leader waits":        {answers: []error{denial}, lasts: 20 * time.Second},
		"an older leader denies it": {answers: []error{denial}, lasts: time.Minute, turnedAway: true},
		"the host is removed":       {answers: []error{silence, refusal(connect.CodePermissionDenied, true)}, turnedAway: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &Holder{cfg: Settings{Lease: conf.Config{}.Defaults().Lease}, pledger: &pledger{}, saved: &savedRights{}}
			l.Keeper, _ = lease.NewKeeper(lease.Config{HostID: "h", SessionID: "s", Renewer: renewer{}, Every: time.Second, Margin: time.Second})
			ended := time.Now().Add(-time.Hour)
			l.NoteEndedRenewal(t.Context(), c.answers)
			time.Sleep(c.lasts)
			l.NoteEndedRenewal(t.Context(), c.answers)
			if alone := l.IsAlone(ended, ended); alone != c.alone || l.RefusedForGood() != c.turnedAway {
				t.Errorf("%s: alone %t, turned away %t", name, alone, l.RefusedForGood())
			}
			if time.Sleep(time.Second); l.IsAlone(time.Now(), ended) {
				t.Errorf("%s: a silence counts that may be from before the network was up", name)
			}
		})
	}
}
