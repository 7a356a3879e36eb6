package reconcile

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// scene is one round on the share s, which is active on a, and in sync on b and c. A test changes its records and reports
// in place, and so reaches moments that a running world passes too quickly.
type scene struct {
	*round
	s *shareFacts
	f *tarnv1.Fencing
	w *world
}

func newScene(t *testing.T) *scene { return sceneIn(newWorld(t)) }

// newOldScene is newScene in a cluster that has yet to finish its upgrade to the commands of version 15.
func newOldScene(t *testing.T) *scene { return sceneIn(newWorldAt(t, raftfsm.Version15-1)) }

func sceneIn(w *world) *scene {
	for _, name := range []string{"a", "b", "c"} {
		w.addHost(name, "z-"+name, tarnv1.FenceClass_FENCE_CLASS_HELPER)
	}
	w.addShare("s", "a", "readable", 10*time.Second)
	w.run(2 * time.Second)
	w.addReplica("s", "b")
	w.addReplica("s", "c")
	w.run(6 * time.Second)
	return w.scene()
}

func (w *world) scene() *scene {
	r := &round{policy: w.policy, view: w.fsm.View(), obs: w.soft.Snapshot(w.now, w.leases), now: w.now, ids: w.id, batch: &raftv1.Transitions{}}
	share, _ := r.view.Share("s")
	share.Fencing.Pledging = nil
	return &scene{r, r.facts(share), share.GetFencing(), w}
}

// commit applies a command that leaves the share and its replicas as they are.
func (sc *scene) commit(cmd *raftv1.Command) {
	sc.w.must(cmd)
	sc.view = sc.w.fsm.View()
}

func (sc *scene) on(host string) *tarnv1.Replica         { return sc.s.replica("s-" + host) }
func (sc *scene) said(host string) *tarnv1.ReplicaReport { return sc.s.heard("s-" + host).Report }

func (sc *scene) host(name string) *tarnv1.Host {
	h, _ := sc.view.Host(name)
	return h
}

// pass lets two minutes go by, in which no lease is granted, and all hosts report but the silent ones.
func (sc *scene) pass(silent ...string) {
	const d = 2 * time.Minute
	sc.now, sc.obs.Now = sc.now.Add(d), sc.obs.Now.Add(d)
	for name, h := range sc.obs.Hosts {
		if !strings.Contains(strings.Join(silent, ""), name) {
			h.At = h.At.Add(d)
		}
	}
}

// miss makes a host miss its reports, while its lease may still run.
func (sc *scene) miss(host string) { sc.obs.Hosts[host].At = sc.obs.Now.Add(-sc.obs.TTL - time.Second) }

func (sc *scene) losePool(host string, ago time.Duration) {
	sc.obs.Hosts[host].LostPools = map[string]time.Time{"p": sc.obs.Now.Add(-ago)}
}

func (sc *scene) promoting(mode tarnv1.PromotionMode) {
	sc.f.Phase, sc.f.Mode, sc.f.OpId, sc.f.TargetReplicaId = tarnv1.FencingPhase_FENCING_PHASE_FENCING, mode, "op", "s-b"
	sc.f.StartedAt = timestamppb.New(sc.now)
}

func (sc *scene) ack(head uint64) *tarnv1.DemoteAck {
	return &tarnv1.DemoteAck{OpId: "op", Epoch: sc.f.GetEpoch(), HeadGuid: head}
}

// bind makes the owner depend on the pledges of some hosts.
func (sc *scene) bind(hosts ...string) {
	sc.f.Pledging = &tarnv1.Pledging{Version: "v", ReplicaIds: []string{"s-a", "s-b", "s-c"}}
	for _, host := range hosts {
		sc.f.Pledging.BoundIds = append(sc.f.Pledging.BoundIds, "s-"+host)
	}
}

// outcome describes the commands, transitions and messages of the round.
func (sc *scene) outcome() string {
	var all []string
	for _, c := range sc.rest {
		all = append(all, fmt.Sprint(verbOf(c), " ", c.GetPromoteReplica().GetId(), " ", c.GetCommitProof().GetProof()))
	}
	for _, m := range sc.batch.GetMessages() {
		all = append(all, m.GetUserMessage())
	}
	for _, t := range sc.batch.GetShares() {
		switch {
		case t.GetIsolation() != nil:
			all = append(all, t.GetIsolation().GetTo().String())
		case t.GetPledging().GetTo() != nil:
			all = append(all, fmt.Sprint("list ", t.GetPledging().GetTo().GetReplicaIds()))
		case t.GetPledging() != nil:
			all = append(all, "bind")
		case t.GetVoidLossEpoch() != 0:
			all = append(all, "void")
		case t.GetStateLossEpoch() != 0:
			all = append(all, "state")
		default:
			all = append(all, fmt.Sprint("pass ", t.GetForeignEpoch()))
		}
	}
	if len(all) == 0 {
		return idle
	}
	return strings.Join(all, "; ")
}

// idle is the outcome of a round that proposes nothing.
const idle = "nothing is proposed"

type change = func(*scene)

// variant has some changes of a usual scene, and a part of the outcome.
type variant struct {
	name    string
	changes []change
	want    string
}

func with(changes ...change) []change { return changes }

// playVariants decides once in each variant of a scene.
func playVariants(t *testing.T, usual []change, decide func(*scene) string, all []variant) {
	t.Helper()
	playScenes(t, newScene, usual, decide, all)
}

// playScenes is playVariants for another kind of scene.
func playScenes(t *testing.T, build func(*testing.T) *scene, usual []change, decide func(*scene) string, all []variant) {
	t.Helper()
	for _, v := range all {
		sc := build(t)
		for _, apply := range append(usual[:len(usual):len(usual)], v.changes...) {
			apply(sc)
		}
		if got := decide(sc); !strings.Contains(got, v.want) {
			t.Errorf("%s: %q, want %q", v.name, got, v.want)
		}
	}
}

func proposalsOf(decide func(*round, *shareFacts)) func(*scene) string {
	return func(sc *scene) string {
		decide(sc.round, sc.s)
		return sc.outcome()
	}
}

// verbsOf names all the commands of a decision, in brackets.
func verbsOf(decide func(*round, *shareFacts)) func(*scene) string {
	return func(sc *scene) string {
		decide(sc.round, sc.s)
		var verbs []string
		for _, c := range sc.rest {
			verbs = append(verbs, verbOf(c))
		}
		return fmt.Sprint(verbs)
	}
}

func verbOf(c *raftv1.Command) string {
	m := c.ProtoReflect()
	return string(m.WhichOneof(m.Descriptor().Oneofs().ByName("verb")).Name())
}

func answerOf(decide func(*round, *shareFacts) bool) func(*scene) string {
	return func(sc *scene) string { return fmt.Sprint(decide(sc.round, sc.s)) }
}

// Common changes.

func timePasses(sc *scene)       { sc.pass() }
func ownerFallsSilent(sc *scene) { sc.pass("a") }
func ownerIsLate(sc *scene)      { sc.miss("a") }
func ownerLosesPool(sc *scene)   { sc.losePool("a", 0) }
func ownerLostPool(sc *scene)    { sc.losePool("a", time.Hour) }
func ownerIsDeleted(sc *scene)   { sc.f.OwnerReplicaId = "gone" }
func ownerIsUnfenced(sc *scene)  { sc.obs.Hosts["a"].FenceClass = tarnv1.FenceClass_FENCE_CLASS_NONE }
func ownerMayStand(sc *scene)    { sc.f.OnIsolation = servesIsolated }
func afterARestore(sc *scene)    { sc.f.NewerEpoch = 9 }
func withStonith(sc *scene)      { sc.policy.Stonith = []StonithRule{{Hosts: []string{"a"}}} }
func alwaysStonith(sc *scene) {
	sc.policy.Stonith = []StonithRule{{Hosts: []string{"a"}, Always: true}}
}
func withFailover(sc *scene)    { sc.s.ExtraSpecs[extraspec.AutoFailoverKey] = "1h" }
func withConsent(sc *scene)     { sc.f.Consent = &tarnv1.Consent{} }
func withAttestation(sc *scene) { sc.f.Attestation = "it is off" }
func targetIsUnbound(sc *scene) { sc.bind("a") }
func timeIsUp(sc *scene)        { sc.f.QuiesceUntil = sc.f.GetStartedAt() }

func targetIsDeleted(sc *scene) { sc.f.TargetReplicaId = "gone" }

func logIsRestored(sc *scene) {
	sc.w.restore(sc.w.backup())
	sc.view = sc.w.fsm.View()
}

// neverReported leaves the leader without any report on a replica.
func neverReported(host string) change {
	return func(sc *scene) { sc.s.seen[slices.Index(sc.s.replicas, sc.on(host))] = nil }
}

func ownerIsDestroyed(sc *scene) {
	sc.said("a").Error = &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING}
}

func unreported(host string) change { return func(sc *scene) { sc.s.heard("s-" + host).Stale = true } }

func copyHearsOwner(sc *scene) {
	sc.bind("a", "b", "c")
	sc.said("c").Pledge = &tarnv1.PledgeReport{OwnerServes: true}
}
