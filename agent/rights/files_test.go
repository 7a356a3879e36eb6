package rights

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"tarn/agent/conf"
	"tarn/agent/deadman/wire"
	"tarn/agent/lease"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestSavedRightsCountOnOneBoot(t *testing.T) {
	dir := t.TempDir()
	start := func(boot string) (s *savedRights, held string) {
		keeper, err := lease.NewKeeper(lease.Config{HostID: "h", SessionID: "s", Renewer: renewer{}, Every: time.Second, Margin: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		s = &savedRights{dir: dir, machine: boot, keeper: keeper, files: map[string]rightFile{}, log: slog.New(slog.DiscardHandler)}
		s.cfg = Settings{Clock: wire.BootTime, Pools: []conf.PoolConfig{{Name: "tank"}}}
		resumed, err := s.load(nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, as := range resumed {
			if keeper.Held("", as.GetReplicaId(), 1) {
				held += as.GetReplicaId() + " "
			}
		}
		return s, held
	}
	first, _ := start("one")
	for id, right := range map[string]lease.Right{"standing": {Standing: true}, "leased": {Until: wire.BootTime() + time.Hour}, "ended": {Until: 1}} {
		right.ReplicaID, right.Epoch = id, 1
		if err := first.write(right, &tarnv1.Assignment{ReplicaId: id, Pool: "tank"}); err != nil {
			t.Fatal(err)
		}
	}
	renamed := lease.Right{Standing: true}
	renamed.ReplicaID, renamed.Epoch = "renamed", 1
	if err := first.write(renamed, &tarnv1.Assignment{ReplicaId: "renamed", Pool: "former"}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "torn"), []byte(`{"Machine":"one`), 0o600); err != nil {
		t.Fatal(err)
	}
	for i, c := range []struct{ boot, want string }{{"one", "leased standing "}, {"one", "standing "}, {"two", ""}, {"one", ""}} {
		if _, held := start(c.boot); held != c.want {
			t.Errorf("start %d holds %q, want %q", i, held, c.want)
		}
	}
}

func TestRightsThatALaterBootIgnores(t *testing.T) {
	peer := func(p *tarnv1.Peer) *tarnv1.Assignment { return &tarnv1.Assignment{Peers: []*tarnv1.Peer{p}} }
	for id, c := range map[string]struct {
		as    *tarnv1.Assignment
		lasts bool
	}{
		"alone":     {&tarnv1.Assignment{}, true},
		"off-site":  {peer(&tarnv1.Peer{HostId: "box", Offsite: true}), false},
		"local":     {peer(&tarnv1.Peer{HostId: "own"}), true},
		"at home":   {peer(&tarnv1.Peer{HostId: "other"}), false},
		"formerly":  {&tarnv1.Assignment{}, false},
		"reverting": {&tarnv1.Assignment{Reverting: true}, false},
	} {
		s := &savedRights{dir: t.TempDir(), machine: "one", files: map[string]rightFile{}, log: slog.New(slog.DiscardHandler)}
		s.cfg = Settings{Clock: wire.BootTime, Pools: []conf.PoolConfig{{Name: "tank"}}}
		s.copied.dir, s.copied.host, s.copied.saved = t.TempDir(), "own", map[string]bool{"formerly": true}
		right := lease.Right{Standing: true, Terms: lease.Terms{AfterBoot: true}}
		right.ReplicaID, c.as.ReplicaId, c.as.Pool = id, id, "tank"
		if err := s.write(right, c.as); err != nil {
			t.Fatal(err)
		}
		s.machine = "two"
		if _, worth := s.read(id); (worth != void) != c.lasts {
			t.Errorf("%s: its worth is %d", id, worth)
		}
	}
}

// 0.7 has saved these rights while the first copy of a group began, before its member had a copy.
func TestMemberOfACopiedGroupWaitsAfterAnUpgradeAndABoot(t *testing.T) {
	keeper, err := lease.NewKeeper(lease.Config{HostID: "own", SessionID: "s", Renewer: renewer{}, Every: time.Second, Margin: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	s := &savedRights{dir: t.TempDir(), machine: "one", keeper: keeper, files: map[string]rightFile{}, log: slog.New(slog.DiscardHandler)}
	s.cfg = Settings{Clock: wire.BootTime, Pools: []conf.PoolConfig{{Name: "tank"}}}
	s.copied.dir, s.copied.host, s.copied.saved = t.TempDir(), "own", map[string]bool{}
	for _, c := range []struct {
		id, group string
		peers     []*tarnv1.Peer
	}{{"alone", "alone", nil}, {"member", "root", nil}, {"root", "root", []*tarnv1.Peer{{HostId: "other"}}}} {
		right := lease.Right{Standing: true, Terms: lease.Terms{List: lease.List{Owner: c.group}, AfterBoot: true}}
		right.ReplicaID, right.Epoch = c.id, 1
		if err := s.write(right, &tarnv1.Assignment{ReplicaId: c.id, Pool: "tank", Peers: c.peers}); err != nil {
			t.Fatal(err)
		}
	}
	s.machine = "two"
	if _, err := s.load(nil); err != nil {
		t.Fatal(err)
	}
	if woken := s.wake(true); len(woken) != 1 || woken[0].GetReplicaId() != "alone" {
		t.Errorf("the host serves %v, want only the share without a copy", woken)
	}
}

func TestUnreadableRightsAreNotNone(t *testing.T) {
	if _, err := (&savedRights{dir: os.DevNull}).load(nil); err == nil {
		t.Error("no error")
	}
}

func TestReportDoesNotLookAtRightsThatAreBeingSaved(t *testing.T) {
	s, report := &savedRights{}, &tarnv1.ReplicaReport{ReplicaId: "r"}
	s.mu.Lock()
	defer s.mu.Unlock()
	reports := []*tarnv1.ReplicaReport{report}
	if s.markEnded(reports); reports[0] != report {
		t.Errorf("the report is %v", reports[0])
	}
}

func TestFailedSaveKeepsOnlyAFileThatIsStillTrue(t *testing.T) {
	saved, standing := &tarnv1.Assignment{ReplicaId: "r"}, lease.Right{Standing: true}
	standing.ReplicaID = "r"
	leased, ended := standing, standing
	leased.Until, ended.Ended = time.Minute, 1
	for name, c := range map[string]struct {
		right lease.Right
		as    *tarnv1.Assignment
		stays bool
	}{
		"a lease is added":       {leased, saved, true},
		"the assignment changes": {leased, &tarnv1.Assignment{ReplicaId: "r"}, false},
		"the right changes":      {ended, saved, false},
	} {
		s := &savedRights{dir: t.TempDir(), files: map[string]rightFile{"r": {right: standing, as: saved}}}
		if err := os.Mkdir(filepath.Join(s.dir, "r"), 0o700); err != nil { // no file can replace it
			t.Fatal(err)
		}
		err := s.write(c.right, c.as)
		if _, stays := s.files["r"]; err == nil || stays != c.stays {
			t.Errorf("%s: the file stays: %t; %v", name, stays, err)
		}
	}
}

func TestDeadmanInheritsOnlyALeaseThatStillRuns(t *testing.T) {
	for name, c := range map[string]struct {
		right lease.Right
		armed bool
	}{
		"running":  {lease.Right{Until: 2 * time.Minute}, true},
		"standing": {lease.Right{Until: 2 * time.Minute, Standing: true}, false},
		"ended":    {lease.Right{Until: time.Second, Terms: lease.Terms{Copies: []lease.Copy{{}}}}, false},
	} {
		now := func() time.Duration { return time.Minute }
		keeper, err := lease.NewKeeper(lease.Config{HostID: "h", SessionID: "s", Renewer: renewer{}, Every: time.Second, Margin: time.Second, Clock: now})
		deadman, _ := lease.NewDeadman(lease.DeadmanConfig{Command: []string{"unused"}, Clock: now})
		s := &savedRights{dir: t.TempDir(), machine: "one", keeper: keeper, files: map[string]rightFile{}}
		s.cfg, c.right.ReplicaID = Settings{Clock: now, Pools: []conf.PoolConfig{{Name: "tank"}}}, "r"
		err = errors.Join(err, s.write(c.right, &tarnv1.Assignment{ReplicaId: "r", Pool: "tank"}))
		if _, unread := s.load(deadman); err != nil || unread != nil || (len(deadman.Pending()) > 0) != c.armed || deadman.Overdue() {
			t.Errorf("%s: it guards %v: %v, %v", name, deadman.Pending(), err, unread)
		}
	}
}
