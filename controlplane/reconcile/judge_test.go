package reconcile

import (
	"fmt"
	"strings"
	"testing"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// standbyWorld has the share s with automatic failover on a, and copies on the given hosts.
func standbyWorld(t *testing.T, copies ...string) *world {
	w := zoneWorld(t, "a b c")
	w.setAdmin("c", disabled) // so that a drain has nowhere to go
	w.specs = map[string]string{"tarn:auto_failover": "5m"}
	w.addShare("s", "a", "readable", 10*time.Second)
	w.run(2 * time.Second)
	for _, host := range copies {
		w.setAdmin(host, enabled)
		w.addReplica("s", host)
	}
	w.run(time.Minute)
	return w
}

func (w *world) judge() (Judge, *tarnv1.Share) {
	share, _ := w.fsm.View().Share("s")
	return NewJudge(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases)), share
}

func failsWith(code tarnv1.ReplicaErrorCode) func(*world) {
	return addsToReport(&tarnv1.ReplicaReport{Error: &tarnv1.ReplicaError{Code: code, Retrying: true}})
}

func addsToReport(adds *tarnv1.ReplicaReport) func(*world) {
	return func(w *world) { w.hosts["b"].adds = adds }
}

// spoilers give the copy on b one flaw each. An automatic failover accepts those without a text.
var spoilers = map[string]struct {
	spoil func(*world)
	says  string
}{
	"drained":   {spoil: func(w *world) { w.must(replacement("b", nil)) }},
	"evacuated": {spoil: func(w *world) { w.setEvacuated("b", true) }},
	"damaged":   {spoil: failsWith(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED)},
	"down":      {func(w *world) { w.hosts["b"].cut = true }, "its host is down"},
	"lost pool": {func(w *world) { w.hosts["b"].health = "SUSPENDED" }, "suspended"},
	"hanging":   {spoil: failsWith(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE)},
	"too open":  {addsToReport(&tarnv1.ReplicaReport{LackedBarrier: "/tank/ann"}), "local accounts"},
	"no ACLs":   {addsToReport(&tarnv1.ReplicaReport{DifferingProperties: []string{"acltype"}}), "acltype"},
	"no server": {func(w *world) {
		w.setCapability("b", "nfs_server", "false")
		w.must(&raftv1.Command{Verb: &raftv1.Command_AllowAccess{AllowAccess: &raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{
			Id: "rule", ShareId: "s", AccessType: "ip", AccessTo: "10.0.0.0/8", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW,
		}}}})
	}, "NFS server"},
}

func TestWarningForetellsTheFailover(t *testing.T) {
	for name, c := range spoilers {
		w := standbyWorld(t, "b")
		c.spoil(w)
		w.run(30 * time.Second)
		why := Judge.Unready(w.judge())
		w.hosts["a"].cut = true
		if w.run(time.Minute); !strings.Contains(why, c.says) || (why == "") != (c.says == "") || (w.ownerOf("s") == "b") != (why == "") {
			t.Errorf("%s: the warning was %q, and the share is on %s", name, why, w.ownerOf("s"))
		}
	}
}

func TestAllFailoversPreferTheFlawlessCopy(t *testing.T) {
	for name, c := range spoilers {
		w := standbyWorld(t, "b", "c")
		c.spoil(w)
		w.hosts["a"].cut = true
		w.run(12 * time.Second)
		planned := ForeseeHost(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a").Shares[0].Target.GetHostId()
		if w.run(time.Minute); planned != "c" || w.ownerOf("s") != "c" {
			t.Errorf("%s: the plan had %q, and the share is on %s", name, planned, w.ownerOf("s"))
		}
	}
}

func TestFailoverOfAHostLeavesACopyThatWouldLetOthersIn(t *testing.T) {
	for name, remedy := range map[string]string{"too open": "WHY`, `tarn status`", "no ACLs": "WHY`, `tarn replica show"} {
		w := standbyWorld(t, "b")
		spoilers[name].spoil(w)
		w.hosts["a"].cut = true
		w.run(time.Minute)
		plan := ForeseeHost(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a").Shares[0]
		if plan.Target != nil || !strings.Contains(plan.Obstacle, remedy) || plan.Obstacles[0] != tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_UNPROTECTED {
			t.Errorf("%s: %+v", name, plan)
		}
		j, share := w.judge()
		if why := j.Unprotected(share, w.replicaOn("s", "b")); !strings.Contains(why, remedy) || j.WasInSync(share, w.replicaOn("s", "b")) {
			t.Errorf("%s: Manila's failover is not refused: %q", name, why)
		}
	}
}

func TestOwnerIsNotStoppedForATargetThatCannotServe(t *testing.T) {
	for _, mode := range []tarnv1.PromotionMode{tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, tarnv1.PromotionMode_PROMOTION_MODE_FORCED} {
		w := standbyWorld(t, "b")
		w.promote("s", "b", "op", mode, 0)
		spoilers["no server"].spoil(w)
		w.run(11 * time.Minute)
		j, share := w.judge()
		refusal, _ := j.Refusal(share, w.replicaOn("s", "b"), mode == tarnv1.PromotionMode_PROMOTION_MODE_FORCED, true)
		if share.GetFencing().GetEpoch() != 1 || w.told("NFS server") != 1 || !strings.Contains(refusal, "NFS server") {
			t.Errorf("%v: the refusal is %q, the share has %v", mode, refusal, share.GetFencing())
		}
	}
}

func TestEveryFlawThatBarsHasAText(t *testing.T) {
	const computed = flawProperties | flawAhead | flawUnreachable | flawLacksMember | flawLacksReachableSnapshot
	for f := flaws(1); f <= flawExtra; f <<= 1 {
		if f&(forMove.bars()|forAutoFailover.bars())&^computed != 0 && flawTexts[f].why == "" || f&forHostFailover.bars() != 0 && flawTexts[f].obstacle == 0 {
			t.Errorf("flaw %b has %+v", f, flawTexts[f])
		}
	}
}

func TestOwnerThatAsksToBeLetIn(t *testing.T) {
	w := standbyWorld(t, "b")
	w.hosts["a"].cut = true
	w.run(8 * time.Second)
	w.soft.Arrives("a", "1", w.now)
	w.after(15*time.Second, "A b")
	w.hosts["a"].cut = false
	w.after(time.Minute, "A b")

	w.hosts["a"].cut = true // now its agent crashes again and again
	for i := range 10 {
		w.run(5 * time.Second)
		w.soft.Arrives("a", fmt.Sprint("crash", i), w.now)
	}
	w.after(0, "a B")
}

// crashAndBoot lets a host fall silent, ask to be let in, and report again a little after its lease has ended.
func (w *world) crashAndBoot(name string) {
	h := w.hosts[name]
	h.cut, h.session, h.seq = true, h.session+"+", 0
	w.run(8 * time.Second)
	w.soft.Arrives(name, h.session, w.now)
	w.run(15 * time.Second)
	h.cut = false
}

func TestOwnerThatCrashesAfterEachBootLosesItsShares(t *testing.T) {
	w := standbyWorld(t, "b")
	w.run(5 * time.Minute)
	for range 3 {
		w.crashAndBoot("a")
		w.after(2*time.Second, "A b")
	}
	w.crashAndBoot("a")
	w.after(10*time.Second, "a B")
}

func TestSteadyRunMakesUpForCrashes(t *testing.T) {
	w := standbyWorld(t, "b")
	for range 2 {
		w.run(6 * time.Minute)
		for range 3 {
			w.crashAndBoot("a")
			w.after(2*time.Second, "A b")
		}
	}
}

func TestCloneHoldsUpNoFailover(t *testing.T) {
	w := standbyWorld(t, "b")
	for i := range 25 {
		w.soft.Arrives("a", "clone", w.now)
		w.hosts["a"].cut = i >= 5
		w.run(time.Second)
	}
	w.after(0, "a B")
}

func TestOwnerThatSendsNothingIsNotStopped(t *testing.T) {
	w := standbyWorld(t, "b")
	w.hosts["a"].adds = &tarnv1.ReplicaReport{StreamsStopped: true}
	w.run(10 * time.Second)
	j, share := w.judge()
	planned, _ := j.Refusal(share, w.replicaOn("s", "b"), false, true)
	if forced, _ := j.Refusal(share, w.replicaOn("s", "b"), true, true); !strings.Contains(planned, "key of its own") || forced != "" {
		t.Errorf("a planned promotion gets %q, a forced one %q", planned, forced)
	}
}
