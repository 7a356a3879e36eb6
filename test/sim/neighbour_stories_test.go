package sim

import (
	"slices"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// expectOffersTaken demands that each replica of a share on the off-site host has the oldest snapshot of an offer.
func (w *world) expectOffersTaken(args []string) error {
	for _, s := range w.oracle.membersOf(w.oracle.share(args[0])) {
		states := w.oracle.history.statesOf(w.oracle.replicaOn(s, w.machine("box")))
		if len(states) < 4 || !w.oracle.history.offered[states[0].guid] {
			w.broken(historyIsKept, "the copy of %s has not continued from its offer", s.GetName())
		}
	}
	return nil
}

// expectProblem takes the name of a kind of problem, and demands that the cluster has one, and none about divergent copies.
func (w *world) expectProblem(args []string) error {
	status, err := ask(w, w.api.Operator.GetStatus, &tarnv1.GetStatusRequest{})
	var kinds []string
	for _, p := range status.GetProblemDetails() {
		kinds = append(kinds, p.GetKind().String())
	}
	if !slices.Contains(kinds, "PROBLEM_KIND_"+args[0]) || slices.Contains(kinds, "PROBLEM_KIND_DIVERGENT_COPIES") {
		w.broken(statementsAreTrue, "the problems are %q", status.GetProblems())
	}
	return err
}

func TestHomeCannotDestroyATakenCopy(t *testing.T) {
	for name, attack := range map[string]string{
		"policy":   "0s keep-copy a box none now",
		"revert":   "0s revert a 10s \n 40s delete-copy a box",
		"deletion": "0s delete-copy a box \n 100s purge-orphans box",
		"purge":    "0s zrepl s1 \n 0s tool-prune s1 \n 0s tool-snapshot s1 \n 70s mend-baseless \n 70s mend-baseless \n 20s purge a",
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: twoServers, Hosts: 2, Offsite: true, ShortHold: true}, `
				0s tree a s1 s2 manual
				0s offer a
				0s copy a box
				30s expect-offers-taken a
				`+attack+`
				220s wait
			`)
		})
	}
}

// The tool takes two snapshots, because a copy can miss the very first one if tarn takes its own at the same moment.
func TestZreplPrunesTheOwner(t *testing.T) {
	for name, steps := range map[string]string{
		"with a common snapshot": "0s tool-snapshot s1 \n 1s tool-snapshot s1 \n 25s zrepl s1 \n 20s expect-problem SNAPSHOTS_PRUNED",
		"without one":            "0s zrepl s1 \n 20s expect-problem REPLICA_FAILING",
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, "0s tree a s1 s2 manual \n 0s calm \n"+steps)
		})
	}
}

func TestNewCopyTakesUpAnOrphanWithoutABase(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, Offsite: true}, `
		0s tree a s1 s2 manual
		0s copy a box
		30s unmanage-copy a box
		20s zrepl s1
		20s mend-baseless
		20s copy a box
		70s expect-no-failure
	`)
}

func TestBackupOfADatasetThatSyncoidReceivesInto(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s backup a s1 s2 manual
		0s keep a none now
		0s syncoid-times s1 100
	`)
}

func TestPulledCopyIsContinuedForLong(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, Offsite: true}, `
		0s tree a s1 s2 manual
		0s calm
		10s offer a
		1s copy a box
		190s wait
	`)
}

func TestOwnerGoesOnAfterACancelledPromotionAndPruning(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 dr manual
		0s copy a s2
		0s calm
		20s freeze s1
		0s promote a s2
		5s isolate s1
		0s cancel a
		1s zrepl s1
		1s mend-disks
		30s wait
	`)
}

func TestCopyIsRolledBackJustBeforeItsOwnerDies(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable auto
		0s copy a s2
		0s calm
		0s tool-snapshot s1
		15.3s off s1
		1s tool-receive s2
		40s wait
	`)
}

func TestPlanIgnoresAnotherToolsSnapshotOfASlowCopy(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s slow-member a/m 2m
		40s tool-snapshot s2
		15s off s1
		20s fail-over s1
	`)
}

func TestEvacuationLetsACopyWithoutABaseBeMended(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s off s2
		1m boot s2
		0s tear s2
		10s zrepl s1
		2s evacuate s1
	`)
}

func TestNoMendIsAdvisedWhileItsSourceIsDown(t *testing.T) {
	replay(t, 15000403, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, ShortHold: true, FirstCopy: 20 * time.Second}, `
		0s share a s2 readable manual
		0s copy a s1
		2.63s zrepl s2
		1m43.26s off s2
		55s wait
	`)
}

func TestNoPromotionOfAnOffsiteCopyIsAdvisedAfterARollback(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true}, `
		0s share a s2 dr manual
		0s copy a box
		0s calm
		0s pause-writes a
		0s roll-back s2 15s
		1m12s wait
	`)
}

// The deletion waits for the unmount, so the copy still reports the rollback when the advice is tried again.
func TestNoPromotionOfADeletedCopyIsAdvisedAfterARollback(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		0s calm
		0s pause-writes a
		0s roll-back s1 5s
		32s slow-unmounts s2
		0s delete-copy a s2
		0s cut s1 s2 n1
		48s wait
	`)
}

// The owner has not been written since its last snapshot, so it takes no final one.
func TestIdleOwnerGoesOnAfterACancelledPromotionAndPruning(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 dr manual
		0s copy a s2
		0s calm
		60s zrepl s1
		1s pause-writes a
		4s promote a s2
		110ms isolate s1
		3s cancel a
		0s tool-snapshot s1
		1s mend-links
		70s wait
	`)
}

func TestIdleOwnerRestartsBeforeItHearsOfTheCancelledPromotion(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 dr manual
		0s copy a s2
		0s calm
		60s zrepl s1
		1s pause-writes a
		4s promote a s2
		110ms isolate s1
		3s cancel a
		0s tool-snapshot s1
		1s restart s1
		3s mend-links
		70s wait
	`)
}
