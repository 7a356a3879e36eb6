package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tarn/agent/conf"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestFenceClassFallsWithTheHelper: a leader that hears HELPER from a host whose
// helper is gone would take the host's silence for a proof.
func TestFenceClassFallsWithTheHelper(t *testing.T) {
	p := newPlane()
	h := newHost(t, p, newCA(t), "a")
	h.cfg.DeadmanCommand = []string{"/bin/false"}
	h.start()
	var said, registered tarnv1.FenceClass
	p.until(t, func() bool {
		if len(p.reports) == 0 {
			return false
		}
		said, registered = p.reports[len(p.reports)-1].GetFenceClass(), p.hosts[h.id].GetFenceClass()
		return true
	}, func() string { return "no report" })
	if said != tarnv1.FenceClass_FENCE_CLASS_NONE {
		t.Errorf("without a helper the host reports %v", said)
	}
	if registered != tarnv1.FenceClass_FENCE_CLASS_HELPER {
		t.Errorf("the host is registered with %v", registered)
	}
}

// TestFenceClassFallsWithWhatBacksTheHelper: a packet filter that is not there leaves
// the helper, and the host says why.
func TestFenceClassFallsWithWhatBacksTheHelper(t *testing.T) {
	p := newPlane()
	h := newHost(t, p, newCA(t), "a")
	h.cfg.DeadmanCommand = []string{"/usr/bin/env", roleEnv + "=deadman", programOf(t)}
	h.cfg.Fence = conf.FenceConfig{Class: conf.ClassKernel, Nft: "/nonexistent/nft"}
	h.start()
	var last *tarnv1.ReportRequest
	p.until(t, func() bool {
		if len(p.reports) == 0 {
			return false
		}
		last = p.reports[len(p.reports)-1]
		return last.GetFenceClass() == tarnv1.FenceClass_FENCE_CLASS_HELPER && strings.Contains(last.GetFenceTrouble(), "packet filter") &&
			p.hosts[h.id].GetFenceClass() == tarnv1.FenceClass_FENCE_CLASS_KERNEL
	}, func() string { return last.String() })
}

// TestWatchdogThatBitesTooLate: one that may reset the host after the control plane has
// stopped waiting proves no more than the helper does.
func TestWatchdogThatBitesTooLate(t *testing.T) {
	p := newPlane()
	p.grace = 1200 * time.Millisecond
	h := newHost(t, p, newCA(t), "a")
	h.cfg.DeadmanCommand = []string{"/usr/bin/env", roleEnv + "=deadman", programOf(t)}
	h.cfg.Lease = conf.LeaseConfig{Duration: 10 * time.Second, Renew: leaseRenew, Margin: 4 * time.Second}
	h.cfg.Fence = conf.FenceConfig{Class: conf.ClassWatchdog, Watchdog: filepath.Join(t.TempDir(), "dog")}
	if err := os.WriteFile(h.cfg.Fence.Watchdog, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	h.start()
	class := func(want tarnv1.FenceClass, trouble string) {
		t.Helper()
		var last *tarnv1.ReportRequest
		p.until(t, func() bool {
			if len(p.reports) == 0 {
				return false
			}
			last = p.reports[len(p.reports)-1]
			return last.GetFenceClass() == want && strings.Contains(last.GetFenceTrouble(), trouble)
		}, func() string { return last.String() })
	}
	class(tarnv1.FenceClass_FENCE_CLASS_HELPER, "watchdog_timeout is 2s, and the control plane waits for 1.2s")
	p.update(func() { p.grace = 2 * time.Second })
	class(tarnv1.FenceClass_FENCE_CLASS_WATCHDOG, "")
}

// programOf is this test binary.
func programOf(t *testing.T) string {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return exe
}
