package reconcile

import (
	"fmt"
	"slices"
	"testing"

	"tarn/controlplane/assignment"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// awaitsItsCheck begins the removal of the copy on c.
func awaitsItsCheck(sc *scene) {
	sc.on("c").Status, sc.on("c").RemovalCheck = tarnv1.Status_STATUS_DELETING, &tarnv1.RemovalCheck{Challenge: 7}
}

// listsStates has a host answer the removal check with some snapshots.
func listsStates(host string, all ...*tarnv1.ListedSnapshot) change {
	return func(sc *scene) {
		sc.said(host).SnapshotList = &tarnv1.SnapshotList{
			Round: assignment.ListRound(sc.s.replicas), Challenge: sc.on(host).GetRemovalCheck().GetChallenge(), Snapshots: all,
		}
	}
}

func TestRemovalCheckPinsOnlyWhatItWillNeed(t *testing.T) {
	long := &tarnv1.ListedSnapshot{Guid: 5, TakenAt: 100, KeepSeconds: 86400}
	short := &tarnv1.ListedSnapshot{Guid: 5, TakenAt: 100, KeepSeconds: 10}
	sole := &tarnv1.ListedSnapshot{Guid: 4, TakenAt: 90, KeepSeconds: 60}
	usual := with(awaitsItsCheck, listsStates("a", short), listsStates("b", short), listsStates("c", long))
	playVariants(t, usual, verbsOf((*round).checkRemovals), []variant{
		{"the others would prune a state sooner", nil, "[pin_snapshots]"},
		{"one has yet to receive it", with(listsStates("b")), "[]"},
		{"another state has to expire first", with(listsStates("c", sole, long)), "[]"},
	})
}

func TestRemovalCheckOnAGivenUpHostLeavesTheDataset(t *testing.T) {
	playVariants(t, with(awaitsItsCheck), func(sc *scene) string {
		commands, _ := sc.layoutOf(sc.s).checkRemoval(sc.on("c"))
		return fmt.Sprint(slices.ContainsFunc(commands, func(c *raftv1.Command) bool { return c.GetDeleteReplica().GetForce() }))
	}, []variant{
		{"a silent host", with(func(sc *scene) { sc.miss("c") }), "false"},
		{"one that is given up", with(isGivenUp("c")), "true"},
	})
}

// hasSlot makes the share writable, with a brick on a host.
func hasSlot(host string) change {
	return func(sc *scene) { sc.s.Mirror = &tarnv1.Mirror{Slots: []*tarnv1.MirrorSlot{{ReplicaId: "s-" + host}}} }
}

func TestTermsOfARemovalThatIsTakenBack(t *testing.T) {
	failed := hasStatus("b", tarnv1.Status_STATUS_ERROR)
	playVariants(t, with(awaitsItsCheck), func(sc *scene) string {
		commands, _ := sc.layoutOf(sc.s).checkRemoval(sc.on("c"))
		return fmt.Sprint(slices.ContainsFunc(commands, func(c *raftv1.Command) bool { return c.GetCheckRemoval().GetCancel() }))
	}, []variant{
		{"all is well", nil, "false"},
		{"the owner is lost, with enough copies", with(ownerLostPool, wantsReplicas("1")), "true"},
		{"another copy has failed", with(failed), "true"},
		{"the same in a writable share", with(failed, hasSlot("c"), func(sc *scene) { sc.said("c").Mirror = &tarnv1.MirrorReport{BrickRunning: true} }), "false"},
	})
}

func TestRemovalCheckWaitsUntilABrickHasLeftItsSlot(t *testing.T) {
	passed := func(sc *scene) { sc.on("c").RemovalCheck.Passed = true }
	playVariants(t, with(awaitsItsCheck, passed), verbsOf((*round).checkRemovals), []variant{
		{"it has left", with(hasSlot("b")), "[check_removal]"},
		{"it has not", with(hasSlot("c")), "[]"},
	})
}
