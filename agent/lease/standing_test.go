package lease

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// stand gives the world a standing right to a.
func (w *world) stand(t *testing.T) {
	t.Helper()
	w.Want([]Share{share("a", 1)})
	synctest.Wait()
	w.leader.set(func(l *leader) { l.standing = true })
	time.Sleep(2 * every)
	if w.guard.deadline(share("a", 1).Target) != 0 {
		t.Error("the dead-man guards a standing right")
	}
}

func TestStandingRightOutlastsTheControlPlane(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.stand(t)
		w.leader.set(func(l *leader) { l.err = errors.New("no leader") })
		w.suspend(30 * 24 * time.Hour)
		time.Sleep(10 * span)
		w.expect(t, "a", 1, true, "after a month")
	})
}

func TestDeadmanGuardsTheEndOfAStandingRight(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *world){
		"revoked":    func(_ *testing.T, w *world) { w.leader.set(func(l *leader) { l.deny["a"] = true }) },
		"reassigned": func(_ *testing.T, w *world) { w.Want(nil) },
		"replaced": func(t *testing.T, w *world) {
			w.leader.set(func(l *leader) { l.err = errors.New("refused") })
			synctest.Wait()
			w.EndStanding(t.Context())
		},
		"leased again": func(_ *testing.T, w *world) {
			w.leader.set(func(l *leader) { l.standing = false })
			time.Sleep(2 * every)
			w.leader.set(func(l *leader) { l.err = errors.New("no leader") })
		},
	} {
		inBubble(t, func(t *testing.T, w *world) {
			w.stand(t)
			end(t, w)
			time.Sleep(span)
			w.expect(t, "a", 1, false, name)
			if at := w.guard.deadline(share("a", 1).Target); at == 0 || at > w.now() {
				t.Errorf("%s: the dead-man acts at %s, and it is %s", name, at, w.now())
			}
		})
	}
}

// A planned promotion must leave a slow host as much time to stop as a lease would.
func TestEndedStandingRightHasTheTimeOfALease(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.stand(t)
		w.Want(nil)
		if left := w.guard.deadline(share("a", 1).Target) - w.now(); left < span-every || left > span {
			t.Errorf("the dead-man acts in %s, and a lease lasts %s", left, span)
		}
	})
}
