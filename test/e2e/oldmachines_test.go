package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	"tarn/internal/loop"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func TestUpgradeUnderAWriter(t *testing.T) {
	f := newFleet(t, testenv.LastRelease)
	w := f.write(f.addShare())
	f.roll(suite.binary, w, "control1", "agent1", "control2", "agent2", "control3", "agent3")
	f.reachesVersion(raftfsm.CommandVersion)
	w.end()
}

// A member that has been silent since the upgrade before keeps the log at that release's version.
func TestUpgradeOfALogThatWasNotRaised(t *testing.T) {
	f := newFleet(t, testenv.RefusedRelease)
	share := f.addShare()
	f.check(f.Kill(t.Context(), "control3"))
	running := []string{"control1", "control2", "agent1", "agent2", "agent3"}
	last := buildCommit(t, testenv.LastRelease)
	w := f.write(share)
	f.roll(last, w, running...)
	f.reachesVersion(raftfsm.Version13)
	f.roll(suite.binary, w, running...)
	f.reachesVersion(raftfsm.OldestVersion)

	f.install(f.first, "control3")
	f.endsSaying("control3", "a newer version of tarn wrote it")
	f.roll(suite.binary, w, "control3")
	f.reachesVersion(raftfsm.CommandVersion)
	w.end()
}

func TestNodeDoesNotStayBesideOldNodes(t *testing.T) {
	f := newFleet(t, testenv.RefusedRelease)
	w := f.write(f.addShare())
	f.install(suite.binary, "control1")
	f.endsSaying("control1", "to 0.9 first, or stop all machines")
	f.roll(f.first, w, "control1")
	f.reachesVersion(raftfsm.Version13)
	w.end()
}

func TestOldAgentIsRefusedAndServesOn(t *testing.T) {
	f := newFleet(t, testenv.RefusedRelease)
	share := f.addShare("-e", "tarn:on_isolation=serve")
	last := buildCommit(t, testenv.LastRelease)
	w := f.write(share)
	for _, program := range []string{last, suite.binary} {
		f.roll(program, w, "control1", "control2", "control3", "agent2", "agent3")
	}
	f.cli = ""
	f.isRefusedForLong("agent1")
	f.install(f.first, "agent1") // now it cannot register
	f.isRefusedForLong("agent1")
	w.end()

	// Its refusal does not hide from it that the share has moved.
	f.must("replica", "promote", "web/az2", "--force", "--attest-host-is-down", "--reason", "test", "--wait")
	f.eventually(time.Minute, "the old agent stops", func(context.Context) error {
		if os.WriteFile(filepath.Join(share.GetObserved().GetMountpoint(), "late"), nil, 0o644) == nil {
			return errors.New("it takes writes")
		}
		return nil
	})
	f.install(suite.binary, "agent1")
	f.replicaAt(share.GetShareId(), "az1", isInSync)
	if out := f.tarn("status").stdout; strings.Contains(out, "refused") {
		t.Errorf("after its upgrade:\n%s", out)
	}
}

// fleet is a cluster of three nodes whose daemons can run different releases.
type fleet struct {
	*cluster
	first     string // the program that all began with
	installed string // a link to the program that the next daemon starts
}

func newFleet(t *testing.T, commit string) *fleet {
	if os.Getenv("TARN_E2E") == "" {
		t.Skip("skipped: takes minutes; run make suite-e2e")
	}
	f := &fleet{first: buildCommit(t, commit), installed: filepath.Join(t.TempDir(), "tarn")}
	if err := os.Symlink(f.first, f.installed); err != nil {
		t.Fatal(err)
	}
	f.cluster = released(t, t.TempDir(), f.installed, dev.Options{Servers: 3})
	f.cli = f.first
	return f
}

// addShare creates the share web on agent1, with a copy on agent2, and returns its active replica.
func (f *fleet) addShare(flags ...string) *tarnv1.Replica {
	f.t.Helper()
	f.must(append([]string{"share-type", "create", "gold", "--replication-type", "readable", "--rpo", "10s"}, flags...)...)
	f.must("share", "create", "web", "--type", "gold", "--size", "1", "--zone", "az1", "--wait")
	f.must("replica", "create", "web", "--zone", "az2", "--wait")
	return f.replicaAt(shareID(f.cluster, "web"), "az1", isWritable)
}

// install restarts a daemon with a program, as the package does: an agent leaves its shares served.
func (f *fleet) install(program, name string) {
	f.t.Helper()
	f.check(os.Remove(f.installed), os.Symlink(program, f.installed))
	if strings.HasPrefix(name, "agent") {
		f.check(f.Signal(name, syscall.SIGHUP))
		f.awaitEnd(name)
	}
	f.check(f.Terminate(f.t.Context(), name), f.Start(name))
}

// roll installs a program on one machine after the other, and lets each go on for a while.
func (f *fleet) roll(program string, w *fileWriter, names ...string) {
	f.t.Helper()
	for _, name := range names {
		begun := time.Now()
		f.install(program, name)
		w.goesOn()
		f.eventually(time.Minute, name+" takes part", func(ctx context.Context) error { return f.takesPart(ctx, name, begun) })
	}
}

// takesPart returns an error unless the leader has heard a daemon that was started after a time.
func (f *fleet) takesPart(ctx context.Context, name string, started time.Time) error {
	if strings.HasPrefix(name, "agent") {
		h, err := f.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name})
		if err == nil && h.GetUpdatedAt().AsTime().Before(started) {
			return errors.New("it has not registered")
		}
		return err
	}
	n, _ := f.Node(name)
	status, err := f.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{})
	for _, s := range status.GetRaftServers() {
		heard := s.GetLastContact() != nil && s.GetLastContact().AsDuration() < time.Second
		if s.GetAddress() == n.Address() && (s.GetLeader() || heard) {
			return nil
		}
	}
	return errors.Join(errors.New("the leader does not hear it"), err)
}

func (f *fleet) awaitEnd(name string) {
	f.t.Helper()
	f.eventually(time.Minute, name+" ends", func(context.Context) error {
		if state, _ := f.State(name); state != "down" {
			return errors.New(state)
		}
		return nil
	})
}

func (f *fleet) endsSaying(name, reason string) {
	f.t.Helper()
	f.awaitEnd(name)
	if end := f.LogTail(name, 5); !strings.Contains(end, reason) {
		f.t.Fatalf("%s has not said %q:\n%s", name, reason, end)
	}
}

// isRefusedForLong waits until the leader has refused an agent by name for longer than a lease would last.
func (f *fleet) isRefusedForLong(name string) {
	f.t.Helper()
	begun := time.Now()
	f.eventually(2*time.Minute, name+" is refused", func(ctx context.Context) error {
		status, err := f.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{})
		h, _ := f.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name})
		if err != nil || h.GetRefused().GetAt().AsTime().Sub(begun) < 2*status.GetLeaseWait().AsDuration() {
			return errors.Join(errors.New("not for long enough"), err)
		}
		for _, p := range status.GetProblemDetails() {
			if p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_UPGRADE_DUE && strings.Contains(p.GetText(), "upgrade "+name+" to 0.9 first") {
				return nil
			}
		}
		return fmt.Errorf("the problems are %v", status.GetProblemDetails())
	})
	f.t.Log(f.tarn("status").stdout)
}

// fileWriter creates files in an active replica, and fails the test at the first error.
type fileWriter struct {
	fleet *fleet
	wrote chan struct{}
	// end stops it, and checks that all its files are there.
	end func()
}

func (f *fleet) write(active *tarnv1.Replica) *fileWriter {
	ctx, cancel := context.WithCancel(f.t.Context())
	w, files := &fileWriter{fleet: f, wrote: make(chan struct{})}, 0
	path := func(n int) string { return filepath.Join(active.GetObserved().GetMountpoint(), fmt.Sprint("file", n)) }
	var running sync.WaitGroup
	running.Go(func() {
		defer close(w.wrote)
		for range loop.Ticks(ctx, 100*time.Millisecond) {
			if err := os.WriteFile(path(files), []byte("data"), 0o644); err != nil {
				f.t.Errorf("write %d: %v", files, err)
				return
			}
			files++
			select {
			case w.wrote <- struct{}{}:
			default:
			}
		}
	})
	f.t.Cleanup(running.Wait)
	w.end = func() {
		cancel()
		running.Wait()
		for n := range files {
			if data, err := os.ReadFile(path(n)); string(data) != "data" {
				testenv.Broken(f.t, "file %d of %d is lost: %v", n, files, err)
			}
		}
		f.t.Logf("%d files were written", files)
	}
	return w
}

// goesOn waits for 30 more writes.
func (w *fileWriter) goesOn() {
	for range 30 {
		if _, running := <-w.wrote; !running {
			w.fleet.t.FailNow()
		}
	}
}
