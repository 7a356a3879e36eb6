package replicate

import (
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/inventory"
)

func startingPair() (team *Team, first, second *Worker) {
	team = &Team{}
	first, second = &Worker{cfg: Config{Team: team}}, &Worker{cfg: Config{Team: team}}
	team.enter(first, starting)
	team.enter(second, starting)
	return team, first, second
}

func TestWaitingMemberNoticesTheEndOfItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, first, _ := startingPair()
		lease, began := make(chan struct{}), time.Now()
		time.AfterFunc(time.Second, func() { close(lease) })
		if anew := first.awaitStart(t.Context(), doExport, lease); !anew || time.Since(began) != time.Second {
			t.Errorf("decides anew: %v, after %v", anew, time.Since(began))
		}
	})
}

// A member of a new owner mounts when the other one is marked, has left, or has stood still for too long.
func TestMembersStartInStep(t *testing.T) {
	const slow = stagePatience / 2
	for name, c := range map[string]struct {
		other func(*Team, *Worker)
		want  time.Duration
	}{
		"marked":   {func(team *Team, w *Worker) { team.reach(w, mounting) }, slow},
		"left":     {func(team *Team, w *Worker) { team.enter(w, outside) }, slow},
		"stuck":    {func(*Team, *Worker) {}, stagePatience},
		"advances": {func(team *Team, _ *Worker) { team.Exported() }, slow + stagePatience},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				team, first, second := startingPair()
				began := time.Now()
				time.AfterFunc(slow, func() { c.other(team, second) })
				for first.awaitStart(t.Context(), doMount, nil) {
				}
				if waited := time.Since(began); waited != c.want {
					t.Errorf("waited for %v, want %v", waited, c.want)
				}
			})
		})
	}
}

func TestDemotionDoesNotReachTheStagesOfAStart(t *testing.T) {
	team, w := &Team{}, &Worker{}
	team.enter(w, told)
	if team.reach(w, mounting) {
		t.Error("a member that is demoted counts as one that mounts")
	}
}

func TestMemberThatGoesOnAloneDoesNotListTheTree(t *testing.T) {
	team, first, second, late := &Team{}, &Worker{}, &Worker{}, &Worker{}
	team.enter(first, marked)
	team.enter(second, marked)
	listings, since := 0, inventory.Now()
	list := func() (*inventory.View, error) { listings++; return &inventory.View{}, nil }
	if team.listing(first, since, list) == nil || team.listing(second, since, list) == nil {
		t.Error("a member of the team gets no listing")
	}
	if view := team.listing(late, inventory.Now(), list); view != nil || listings != 1 {
		t.Errorf("%d listings, and the late member gets %v", listings, view)
	}
}
