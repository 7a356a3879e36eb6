package pair

import (
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestAgentWaitsUntilTheDiscardedLogIsRecorded(t *testing.T) {
	s1, s2 := two(t)
	recorded := false
	waits := func() bool { return s1.CheckArrival("session", false, func(string) bool { return recorded }) != nil }
	s2.takeOver()
	s1.takeOver()
	if meet(s1); !waits() {
		t.Error("it does not wait for its silent node")
	}
	s2.reboot()
	if meet(s1); !waits() {
		t.Error("it does not wait for its node to give way")
	}
	if meet(s2, s1); !waits() {
		t.Error("it does not wait for the denials")
	}
	if recorded = true; waits() {
		t.Error("it waits although the log is recorded")
	}
}

func TestBrokenNodeDelaysItsAgentOnlyForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s1, _ := two(t)
		s1.takeOver()
		meet(s1)
		for _, session := range []string{"one boot", "the next"} {
			first := s1.CheckArrival(session, false, nil)
			time.Sleep(patience)
			if later := s1.CheckArrival(session, false, nil); first == nil || later != nil {
				t.Errorf("%s: at first %v, and later %v", session, first, later)
			}
		}
		if err := s1.CheckArrival("a restart", true, nil); err != nil {
			t.Error(err)
		}
	})
}

func TestLogStaysUntilItsDecisionsAreNoted(t *testing.T) {
	s1, s2 := two(t)
	s2.takeOver()
	s1.takeOver()
	s2.reboot()
	s1.away = false
	if err := s2.poll(t.Context()); err != nil {
		t.Fatal(err)
	}
	cfg := s2.cfg
	cfg.Discard = func(string, time.Time) error { return errors.New("the disk is full") }
	_, err := Open(cfg, nil)
	if aside, _ := filepath.Glob(s2.dir + ".before-*"); err == nil || len(aside) > 0 {
		t.Errorf("%v, and it has put aside %v", err, aside)
	}
}
