package agent

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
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

// revokingPlane refuses each poll and renewal once it has revoked the host.
type revokingPlane struct {
	*plane
	refusing atomic.Bool
}

func (p *revokingPlane) Assignments(ctx context.Context, req *tarnv1.AssignmentsRequest) (*tarnv1.AssignmentsResponse, error) {
	if p.refusing.Load() {
		return nil, refusal(connect.CodeUnauthenticated, true)
	}
	return p.plane.Assignments(ctx, req)
}

func (p *revokingPlane) RenewLease(ctx context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	if p.refusing.Load() {
		return nil, refusal(connect.CodeUnauthenticated, true)
	}
	return p.plane.RenewLease(ctx, req)
}

func TestRevokedHostStopsServingItsCopy(t *testing.T) {
	p := &revokingPlane{plane: newPlane()}
	_, b, _, second := following(t, p.plane, time.Second)
	mountpoint := p.await(t, second, "mounted", func(r *tarnv1.ReplicaReport) bool { return r.GetMountpoint() != "" }).GetMountpoint()
	b.stop()
	b.cfg.ControlPlane = p
	b.start()
	eventually(t, "ready", func() bool { return b.Ready() == nil && exists(filepath.Join(mountpoint, "f")) })
	p.refusing.Store(true)
	p.update(func() { p.revision++ }) // ends the poll
	eventually(t, "unmounted", func() bool { return !exists(filepath.Join(mountpoint, "f")) })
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
			l := &hostLease{cfg: Config{}.Defaults(), pledger: &pledger{}, saved: &savedRights{}}
			l.Keeper, _ = lease.NewKeeper(lease.Config{HostID: "h", SessionID: "s", Renewer: renewer{}, Every: time.Second, Margin: time.Second})
			ended := time.Now().Add(-time.Hour)
			l.noteEndedRenewal(t.Context(), c.answers)
			time.Sleep(c.lasts)
			l.noteEndedRenewal(t.Context(), c.answers)
			if alone := l.isAlone(ended, ended); alone != c.alone || l.refusedForGood() != c.turnedAway {
				t.Errorf("%s: alone %t, turned away %t", name, alone, l.refusedForGood())
			}
			if time.Sleep(time.Second); l.isAlone(time.Now(), ended) {
				t.Errorf("%s: a silence counts that may be from before the network was up", name)
			}
		})
	}
}

func TestRightsThatALaterBootIgnores(t *testing.T) {
	peer := func(p *tarnv1.Peer) *tarnv1.Assignment { return &tarnv1.Assignment{Peers: []*tarnv1.Peer{p}} }
	for id, c := range map[string]struct {
		as    *tarnv1.Assignment
		lasts bool
	}{
		"alone":     {&tarnv1.Assignment{}, true},
		"off-site":  {peer(&tarnv1.Peer{HostId: "box", Offsite: true}), true},
		"local":     {peer(&tarnv1.Peer{HostId: "own"}), true},
		"at home":   {peer(&tarnv1.Peer{HostId: "other"}), false},
		"formerly":  {&tarnv1.Assignment{}, false},
		"reverting": {&tarnv1.Assignment{Reverting: true}, false},
	} {
		s := &savedRights{dir: t.TempDir(), machine: "one", files: map[string]rightFile{}, log: slog.New(slog.DiscardHandler)}
		s.cfg = Config{Clock: lease.BootTime, Pools: []conf.PoolConfig{{Name: "tank"}}}
		s.copied.host, s.copied.saved = "own", map[string]bool{"formerly": true}
		right := lease.Right{Standing: true, Terms: lease.Terms{AfterBoot: true}}
		right.ReplicaID, c.as.ReplicaId, c.as.Pool = id, id, "tank"
		if err := s.write(right, c.as); err != nil {
			t.Fatal(err)
		}
		s.machine = "two"
		if _, lasts := s.read(id); lasts != c.lasts {
			t.Errorf("%s: lasts %t", id, lasts)
		}
	}
}
