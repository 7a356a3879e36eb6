package reconcile

import (
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/controlplane/assignment"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func (w *world) member(i int) *tarnv1.Share { return w.fsm.View().MembersOf(w.group())[i] }

func (w *world) keepCommand(s *tarnv1.Share, host string, c *raftv1.SetReplicaKeep) *raftv1.Command {
	c.Id = w.replicaOn(s.GetId(), host).GetId()
	return &raftv1.Command{Verb: &raftv1.Command_SetReplicaKeep{SetReplicaKeep: c}}
}

func (w *world) keepOn(s *tarnv1.Share, host, policy string) {
	w.must(w.keepCommand(s, host, &raftv1.SetReplicaKeep{Keep: policy}))
}

// expectPolicies compares the policies of the members on a host.
func (w *world) expectPolicies(host, want string) {
	w.t.Helper()
	var got []string
	for _, m := range w.fsm.View().MembersOf(w.group()) {
		got = append(got, extraspec.KeepText(m, w.replicaOn(m.GetId(), host)))
	}
	if strings.Join(got, " ") != want {
		w.t.Fatalf("the members on %s keep %q, want %q", host, got, want)
	}
}

func commandVersion(version uint32) *raftv1.Command {
	return &raftv1.Command{Verb: &raftv1.Command_SetCommandVersion{SetCommandVersion: &raftv1.SetCommandVersion{Version: version}}}
}

func TestMemberKeepsItsOwnPolicy(t *testing.T) {
	w := groupWorld(t, "m", "n")
	w.must(specsCommand(w.member(0), map[string]string{extraspec.KeepKey: "3d:1d"}))
	w.must(specsCommand(w.group(), map[string]string{extraspec.KeepKey: "30d:1d"}))
	w.expectPolicies("b", "3d:1d 30d:1d")
	if label := assignment.Label(w.fsm.View(), w.member(0)); label.GetExtraSpecs()[extraspec.KeepKey] != "3d:1d" {
		t.Errorf("an off-site host is told %v", label)
	}
	w.must(specsCommand(w.member(0), map[string]string{extraspec.KeepKey: ""}))
	w.expectPolicies("b", "30d:1d 30d:1d")

	w.keepOn(w.member(1), "b", "10y:1mo")
	w.keepOn(w.group(), "b", "10y:1mo")
	w.keepOn(w.group(), "b", "60d:1d")
	w.expectPolicies("b", "60d:1d 10y:1mo")
	w.must(replacement("b", nil))
	w.run(time.Minute)
	w.expectPolicies("c", "60d:1d 10y:1mo")
	w.must(w.keepCommand(w.member(1), "c", &raftv1.SetReplicaKeep{FollowGroup: true}))
	w.expectPolicies("c", "60d:1d 60d:1d")
	w.keepOn(w.group(), "c", "90d:1d")
	w.expectPolicies("c", "90d:1d 90d:1d")
}

func TestMemberThatReturnsHasItsOwnPolicyAgain(t *testing.T) {
	w := groupWorld(t, "m", "n")
	w.must(specsCommand(w.member(0), map[string]string{extraspec.KeepKey: "10y:1mo"}))
	w.must(specsCommand(w.group(), map[string]string{extraspec.KeepKey: "30d:1d"}))
	w.keepOn(w.member(0), "a", "3d:1d")
	former := w.member(0).GetId()
	w.hosts["a"].recorded = map[string]*tarnv1.OwnSettings{simRoot + "/m": w.dismiss("m")}
	w.hosts["a"].fresh = []string{simRoot + "/m"}
	w.run(time.Minute)
	members := w.fsm.View().MembersOf(w.group())
	i := slices.IndexFunc(members, func(m *tarnv1.Share) bool { return m.GetMemberName() == "m" })
	if i < 0 || members[i].GetId() == former {
		t.Fatalf("the members are %v", members)
	}
	for host, want := range map[string]string{"a": "3d:1d", "b": "10y:1mo"} {
		if got := extraspec.KeepText(members[i], w.replicaOn(members[i].GetId(), host)); got != want {
			t.Errorf("on %s it keeps %q, want %q", host, got, want)
		}
	}
}

func TestMembersPolicyOutlastsTheUpgrade(t *testing.T) {
	made := groupWorld(t, "m", "n")
	w := newWorld(t)
	w.fsm, w.index = raftfsm.New(raftfsm.Config{}), 0
	for _, cmd := range append([]*raftv1.Command{commandVersion(raftfsm.Version13)}, made.log[1:]...) {
		w.apply(cmd)
	}
	w.keepOn(w.member(0), "b", "10y:1mo")
	w.keepOn(w.group(), "b", "30d:1d")
	w.expectPolicies("b", "30d:1d 30d:1d") // as the released nodes have it
	w.keepOn(w.member(0), "b", "10y:1mo")
	w.must(commandVersion(raftfsm.Version14))
	w.keepOn(w.group(), "b", "10y:1mo")
	w.keepOn(w.group(), "b", "60d:1d")
	w.expectPolicies("b", "10y:1mo 60d:1d")
}

func TestRuleForNamesNeedsNewAgents(t *testing.T) {
	const policy = "30d:1d,keep:before-"
	w := groupWorld(t, "m")
	for _, cmd := range []*raftv1.Command{
		specsCommand(w.member(0), map[string]string{extraspec.KeepKey: policy}),
		w.keepCommand(w.group(), "b", &raftv1.SetReplicaKeep{Keep: policy}),
	} {
		if err := w.apply(cmd).Err; err == nil || !strings.Contains(err.Error(), "upgrade") {
			t.Errorf("%v: %v", cmd, err)
		}
	}
}

func TestOldAgentGetsNoCopyWithARuleForNames(t *testing.T) {
	w := groupWorldWith(t, map[string]string{extraspec.KeepKey: "30d:1d,keep:before-"})
	w.must(replacement("b", nil))
	if w.run(10 * time.Second); len(w.fsm.View().ReplicasOfShare("s")) != 2 {
		t.Errorf("the drain has made a copy: %v", w.fsm.View().ReplicasOfShare("s"))
	}
}
