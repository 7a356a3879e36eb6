package reconcile

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"tarn/controlplane/assignment"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// specsCommand gives a share its own values. An empty one is reset.
func specsCommand(s *tarnv1.Share, own map[string]string) *raftv1.Command {
	specs, keys := maps.Clone(s.GetExtraSpecs()), slices.Clone(s.GetOwnSpecKeys())
	for key, value := range own {
		delete(specs, key)
		if keys = slices.DeleteFunc(keys, func(k string) bool { return k == key }); value != "" {
			specs[key], keys = value, append(keys, key)
		}
	}
	return &raftv1.Command{Verb: &raftv1.Command_SetShareSpecs{SetShareSpecs: &raftv1.SetShareSpecs{
		Id: s.GetId(), ExpectedRevision: s.GetRevision(), Promise: &tarnv1.Share{ExtraSpecs: specs, OwnSpecKeys: keys, Rpo: s.GetRpo()},
	}}}
}

func TestMemberKeepsItsOwnAccess(t *testing.T) {
	w := groupWorld(t, "m", "n")
	group := func() *tarnv1.Share { s, _ := w.fsm.View().Share("s"); return s }
	member := func() *tarnv1.Share { return w.fsm.View().MembersOf(group())[0] }
	revision := uint64(0)
	expect := func(want string) {
		t.Helper()
		list, _ := assignment.ForHost(w.fsm.View(), "a")
		got := map[string]string{}
		for _, a := range list {
			got[a.GetMemberName()] = fmt.Sprint(len(a.GetExports().GetRules()), " ", a.GetExports().GetSquash())
		}
		if text := got["m"] + ", " + got["n"]; text != want || member().GetAccessRevision() <= revision {
			t.Errorf("the members have %q, want %q; the revision was %d, and is %d", text, want, revision, member().GetAccessRevision())
		}
		revision = member().GetAccessRevision()
	}
	w.must(&raftv1.Command{Verb: &raftv1.Command_AllowAccess{AllowAccess: &raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{
		Id: "rule", ShareId: "s", AccessType: "ip", AccessTo: "10.0.0.1", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW,
	}}}})
	expect("1 SQUASH_ROOT, 1 SQUASH_ROOT")
	w.must(specsCommand(member(), map[string]string{extraspec.SquashKey: "none", extraspec.InheritRulesKey: "false"}))
	expect("0 SQUASH_NONE, 1 SQUASH_ROOT")
	w.must(specsCommand(group(), map[string]string{extraspec.SquashKey: "all"}))
	expect("0 SQUASH_NONE, 1 SQUASH_ALL")
	w.must(specsCommand(member(), map[string]string{extraspec.SquashKey: "", extraspec.InheritRulesKey: ""}))
	expect("1 SQUASH_ALL, 1 SQUASH_ALL")

	if w.apply(specsCommand(member(), map[string]string{extraspec.RPOKey: "1h"})).Err == nil {
		t.Error("a member has got its own RPO")
	}
	anonymous := specsCommand(member(), map[string]string{extraspec.AnonUIDKey: "1000"})
	if err := w.apply(anonymous).Err; err == nil {
		t.Errorf("agents that would ignore tarn:anonuid have got it: %v", err)
	}
}
