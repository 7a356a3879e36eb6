package lease

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/deadman/wire"
	tarnv1 "tarn/proto/tarn/v1"
)

// keeperAtRest returns a Keeper that does not run, on a clock that stands still. By default its leader grants all.
func keeperAtRest(t *testing.T, config Config) *Keeper {
	t.Helper()
	config.HostID, config.SessionID, config.Every, config.Margin = "host", "session", every, margin
	config.Clock = func() time.Duration { return time.Hour }
	if config.Renewer == nil {
		config.Renewer = &leader{}
	}
	k, err := NewKeeper(config)
	if err != nil {
		t.Fatal(err)
	}
	k.checkClock()
	return k
}

func TestRenewalFailsOnlyIfALeaseDependsOnIt(t *testing.T) {
	for name, c := range map[string]struct {
		wanted []Share
		result string
	}{
		"with a share":    {[]Share{share("a", 1)}, "failed"},
		"without a share": {nil, ""},
	} {
		result := ""
		k := keeperAtRest(t, Config{Renewer: &leader{err: errors.New("cut")}, Renewed: func(r string) { result = r }})
		k.Want(c.wanted)
		if err := k.renew(t.Context(), true); result != c.result || (err != nil) != (c.result != "") {
			t.Errorf("%s: %q, %v", name, result, err)
		}
	}
}

func TestStandingRightNeedsNoDeadman(t *testing.T) {
	for name, g := range map[string]Guard{"there is none": nil, "it is down": &guard{err: ErrNoDeadman}} {
		k := keeperAtRest(t, Config{Renewer: &leader{standing: true}, Guard: g})
		k.Want([]Share{share("a", 1)})
		if err := k.renew(t.Context(), true); err != nil || k.Count() != 1 {
			t.Errorf("%s: %d are held, %v", name, k.Count(), err)
		}
		k.Want(nil)
		k.Settled(share("a", 1).Target)
		if k.Count() != 0 {
			t.Errorf("%s: it is held after it has settled", name)
		}
	}
}

func TestReleasedShareIsDisarmedWhenItHasSettled(t *testing.T) {
	a := share("a", 1)
	g := &guard{armed: map[wire.Target]time.Duration{a.Target: span}}
	k := keeperAtRest(t, Config{Guard: g})
	k.Want([]Share{a})
	k.Release()
	k.Settled(a.Target)
	if at := g.deadline(a.Target); at != 0 {
		t.Errorf("the dead-man acts at %s", at)
	}
}

func TestOnlyTheFirstFailureAndTheRecoveryAreLogged(t *testing.T) {
	cut := errors.New("cut")
	for name, c := range map[string]struct {
		err     error
		failing bool
		want    string
	}{
		"a success":         {nil, false, ""},
		"the first failure": {cut, false, "lease was not renewed"},
		"a further failure": {cut, true, ""},
		"the recovery":      {nil, true, "lease is renewed again"},
	} {
		var log strings.Builder
		keeperAtRest(t, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}).logRenewal(c.err, c.failing)
		if got := log.String(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: it logs %q", name, got)
		}
	}
}

func TestStopDuringARenewalIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		slow := &leader{delay: time.Hour}
		k := keeperAtRest(t, Config{Renewer: slow, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		k.Want([]Share{share("a", 1)})
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		slow.heard = func(int) { stop() }
		if err := k.renewals(ctx); err != nil || log.Len() > 0 {
			t.Errorf("it logs %q, and ends with %v", log.String(), err)
		}
	})
}

// brokenLeader returns an error with each of its answers.
type brokenLeader struct{ revisedLeader }

func (l *brokenLeader) RenewLease(ctx context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	resp, _ := l.revisedLeader.RenewLease(ctx, req)
	return resp, errors.New("cut")
}

func TestFailedRenewalIsRepeatedInFull(t *testing.T) {
	var last LastGrant
	broken := &brokenLeader{revisedLeader{revision: []byte("a")}}
	for range 2 {
		_, _, err := last.Renew(t.Context(), broken, &tarnv1.RenewLeaseRequest{Shares: []*tarnv1.LeaseShare{{ReplicaId: "r"}}})
		if err == nil || broken.named != 1 {
			t.Errorf("%d shares were named: %v", broken.named, err)
		}
	}
}
