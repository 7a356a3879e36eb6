package rights

import (
	"errors"
	"log/slog"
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
