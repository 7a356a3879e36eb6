package rights

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tarn/agent/conf"
	"tarn/agent/deadman/wire"
	"tarn/agent/lease"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestFenceClassNoneClaimsNothing: the helper is there all the same.
func TestFenceClassNoneClaimsNothing(t *testing.T) {
	cfg := conf.Config{Fence: conf.FenceConfig{Class: conf.ClassNone}}.Defaults().Fence
	l := &Holder{cfg: Settings{Fence: cfg}, deadman: &lease.Deadman{}}
	if class, trouble := l.enforcedBy(); class != tarnv1.FenceClass_FENCE_CLASS_NONE || trouble != "" || l.Class() != class {
		t.Errorf("class %v, trouble %q", class, trouble)
	}
}

func TestFailedFenceIsReportedForADayAfterItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deadman, _ := lease.NewDeadman(lease.DeadmanConfig{Command: []string{"unused"}})
		l := &Holder{
			cfg: Settings{Logger: slog.New(slog.DiscardHandler)}, deadman: deadman,
			count: metrics.NewAgent(prometheus.NewRegistry()).CountFence,
		}
		target := wire.Target{Engine: conf.TargetAddress, Dataset: "tank/x"}
		deadman.Inherit([]wire.Armed{{Target: target, Deadline: 1}})
		if l.fenced(target, errors.New("busy")); !l.fenceFailure().GetLasts() || l.fenceFailure().GetError() != "busy" {
			t.Errorf("at first: %v", l.fenceFailure())
		}
		if deadman.Disarm(target); l.fenceFailure() == nil || l.fenceFailure().GetLasts() {
			t.Errorf("after its end: %v", l.fenceFailure())
		}
		if time.Sleep(25 * time.Hour); l.fenceFailure() != nil {
			t.Errorf("a day later: %v", l.fenceFailure())
		}
	})
}

func TestWhoConfiguresTheDeadman(t *testing.T) {
	for socket, byAgent := range map[string]bool{"": true, "/run/helper": false} {
		l := &Holder{cfg: Settings{DataDir: t.TempDir(), DeadmanCommand: []string{"unused"}, Helper: conf.HelperConfig{Socket: socket}}}
		if _, err := l.openDeadman(nil); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(filepath.Join(l.cfg.DataDir, wire.BackingFile)); (err == nil) != byAgent {
			t.Errorf("with the helper %q: %v", socket, err)
		}
	}
}

func TestHostWithoutADeadman(t *testing.T) {
	if l := (&Holder{}); l.DeadmanUp() || l.RunDeadman(t.Context()) != nil {
		t.Error("one runs")
	}
}

func TestClassWithoutARunningDeadmanIsNone(t *testing.T) {
	cfg := Settings{Fence: conf.FenceConfig{Class: conf.ClassWatchdog}}
	for name, deadman := range map[string]*lease.Deadman{"none is configured": nil, "it is down": {}} {
		l := &Holder{cfg: cfg, deadman: deadman}
		class, trouble := l.enforcedBy()
		if isConfigured := deadman != nil; class != tarnv1.FenceClass_FENCE_CLASS_NONE || (trouble != "") != isConfigured || (l.Class() != class) != isConfigured {
			t.Errorf("%s: %v of %v: %q", name, class, l.Class(), trouble)
		}
	}
}

func TestWatchdogHasToFireWithinTheWait(t *testing.T) {
	for grace, isLate := range map[time.Duration]bool{0: false, 9 * time.Second: true, 10 * time.Second: false} {
		if why := lateWatchdogReason(10*time.Second, grace); (why != "") != isLate {
			t.Errorf("a wait of %v: %q", grace, why)
		}
	}
}

// fakeDeadman confirms each order, and reports the state of its backstop.
type fakeDeadman struct{ trouble string }

func (fakeDeadman) Wait() error { return nil }
func (fakeDeadman) Kill()       {}

func (d fakeDeadman) connect() (wire.Process, net.Conn) {
	ours, theirs := net.Pipe()
	go func() {
		var order wire.Order
		for orders := json.NewDecoder(ours); orders.Decode(&order) == nil; {
			_ = wire.WriteLine(ours, wire.Answer{Sequence: order.Sequence, Backed: &wire.Backed{Trouble: d.trouble}})
		}
	}()
	return d, theirs
}

func TestWhichHostHasADeadman(t *testing.T) {
	for name, c := range map[string]struct {
		cfg  Settings
		want bool
	}{
		"no way to start one": {},
		"a command":           {Settings{DeadmanCommand: []string{"unused"}}, true},
		"a helper":            {Settings{Helper: conf.HelperConfig{Socket: "unused"}}, true},
		"a connection":        {Settings{ConnectDeadman: fakeDeadman{}.connect}, true},
	} {
		l := &Holder{cfg: c.cfg}
		l.cfg.DataDir, l.cfg.Logger = t.TempDir(), slog.New(slog.DiscardHandler)
		if guard, err := l.openDeadman(nil); err != nil || (guard != nil) != c.want || l.DeadmanUp() {
			t.Errorf("%s: the guard is %v, and up before its start: %t; %v", name, guard, l.DeadmanUp(), err)
		}
	}
}

func TestHelperStartsTheDeadmanOnlyWithASocketForIt(t *testing.T) {
	for socket, want := range map[string]bool{"": false, "unused": true} {
		if starts := startDeadman(conf.HelperConfig{DeadmanSocket: socket}) != nil; starts != want {
			t.Errorf("with the socket %q: %t", socket, starts)
		}
	}
}

func TestClassOfARunningDeadman(t *testing.T) {
	for name, c := range map[string]struct {
		class, trouble string
		timeout        time.Duration // the control plane waits for 10 s
		want           tarnv1.FenceClass
	}{
		"a watchdog":                   {conf.ClassWatchdog, "", time.Second, tarnv1.FenceClass_FENCE_CLASS_WATCHDOG},
		"one that does not work":       {conf.ClassWatchdog, "no device", time.Second, tarnv1.FenceClass_FENCE_CLASS_HELPER},
		"one that fires too late":      {conf.ClassWatchdog, "", time.Minute, tarnv1.FenceClass_FENCE_CLASS_HELPER},
		"a class that has no watchdog": {conf.ClassKernel, "", time.Minute, tarnv1.FenceClass_FENCE_CLASS_KERNEL},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newDiskHost(t)
			h.cfg.Fence = conf.FenceConfig{Class: c.class, WatchdogTimeout: c.timeout}
			h.cfg.ConnectDeadman = fakeDeadman{c.trouble}.connect
			h.start("first boot")
			h.l.keeper.Resume(lease.Right{Terms: lease.Terms{Copies: []lease.Copy{{}}, Wait: 10 * time.Second}})
			runInBubble(t, h.l.RunDeadman)
			if class, why := h.l.enforcedBy(); !h.l.DeadmanUp() || class != c.want || (why == "") != (class == h.l.Class()) {
				t.Errorf("%s: %v: %q", name, class, why)
			}
		})
	}
}

func TestFailedFenceIsReportedForAsLongAsItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newDiskHost(t)
		h.cfg.ConnectDeadman = fakeDeadman{}.connect
		if h.start("first boot"); h.l.fenceFailure() != nil {
			t.Errorf("before a failure: %v", h.l.fenceFailure())
		}
		target := wire.Target{Engine: conf.TargetAddress, Dataset: "tank/x"}
		h.l.deadman.Inherit([]wire.Armed{{Target: target, Deadline: 1}})
		h.l.fenced(target, errors.New("busy"))
		if pass(25 * time.Hour); !h.l.fenceFailure().GetLasts() {
			t.Errorf("a day later: %v", h.l.fenceFailure())
		}
	})
}
