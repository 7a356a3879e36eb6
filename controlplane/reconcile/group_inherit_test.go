package reconcile

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/assignment"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	rw, ro  = tarnv1.AccessLevel_ACCESS_LEVEL_RW, tarnv1.AccessLevel_ACCESS_LEVEL_RO
	network = "10.0.0.0/24"
)

// named returns a member, or the share "s" for "".
func (w *world) named(name string) *tarnv1.Share {
	w.t.Helper()
	all := append(w.fsm.View().MembersOf(w.group()), w.group())
	i := slices.IndexFunc(all, func(m *tarnv1.Share) bool { return m.GetMemberName() == name })
	if i < 0 {
		w.t.Fatalf("there is no member %q", name)
	}
	return all[i]
}

func (w *world) admit(name, client string, level tarnv1.AccessLevel) {
	w.must(&raftv1.Command{Verb: &raftv1.Command_AllowAccess{AllowAccess: &raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{
		Id: name + client, ShareId: w.named(name).GetId(), AccessType: "ip", AccessTo: client, AccessLevel: level,
	}}}})
}

func (w *world) shutOut(name, client string) {
	w.must(&raftv1.Command{Verb: &raftv1.Command_DenyAccess{DenyAccess: &raftv1.DenyAccess{Id: name + client}}})
}

func (w *world) setOwn(name, key, value string) {
	w.must(specsCommand(w.named(name), map[string]string{key: value}))
}

func (w *world) create(names ...string) {
	for _, name := range names {
		w.hosts["a"].fresh = append(w.hosts["a"].fresh, simRoot+"/"+name)
	}
	w.run(20 * time.Second)
}

func (w *world) assignmentOf(name, host string) *tarnv1.Assignment {
	list, _ := assignment.ForHost(w.fsm.View(), host)
	id := w.named(name).GetId()
	return list[slices.IndexFunc(list, func(a *tarnv1.Assignment) bool { return a.GetShareId() == id })]
}

// expectAccess compares the squashing and the clients with which host a is to export a member.
func (w *world) expectAccess(name, want string) {
	w.t.Helper()
	e := w.assignmentOf(name, "a").GetExports()
	got := []string{strings.TrimPrefix(e.GetSquash().String(), "SQUASH_")}
	for _, rule := range e.GetRules() {
		got = append(got, fmt.Sprint(rule.GetAccessTo(), "=", strings.TrimPrefix(rule.GetAccessLevel().String(), "ACCESS_LEVEL_")))
	}
	if slices.Sort(got[1:]); strings.Join(got, " ") != want {
		w.t.Fatalf("%q is exported with %q, want %q", name, got, want)
	}
}

// closeHR opens the group to a network, and its member hr to one client of that.
func (w *world) closeHR() {
	w.setOwn("hr", extraspec.InheritRulesKey, "false")
	w.setOwn("hr", extraspec.SquashKey, "all")
	w.admit("hr", "10.0.0.7", ro)
	w.admit("", network, rw)
}

func TestMemberInheritsFromTheNearestOneAbove(t *testing.T) {
	w := groupWorld(t, "hr", "hr/old", "hr2")
	w.closeHR()
	w.setOwn("hr", extraspec.KeepKey, "10y:1mo")
	w.keepOn(w.named("hr"), "b", "20y:1mo")
	w.create("hr/x/new")
	w.must(specsCommand(w.group(), map[string]string{extraspec.KeepKey: "30d:1d"}))
	w.expectAccess("hr/old", "ALL 10.0.0.7=RO")
	w.expectAccess("hr/x/new", "ALL 10.0.0.7=RO")
	w.expectAccess("hr2", "ROOT 10.0.0.0/24=RW")
	w.expectPolicies("a", "10y:1mo 10y:1mo 10y:1mo 30d:1d")
	w.keepOn(w.group(), "b", "60d:1d")
	w.keepOn(w.named("hr"), "b", "25y:1mo")
	w.expectPolicies("b", "25y:1mo 25y:1mo 25y:1mo 60d:1d")

	before := w.named("hr/x/new").GetAccessRevision()
	w.shutOut("hr", "10.0.0.7")
	if w.expectAccess("hr/x/new", "ALL"); w.named("hr/x/new").GetAccessRevision() <= before {
		t.Error("the host is not told to apply the denial below hr")
	}
	w.run(10 * time.Second)
	if _, stays := w.fsm.View().AccessRule("hr10.0.0.7"); stays {
		t.Error("the denial does not end")
	}
}

func TestRenameLetsNobodyIn(t *testing.T) {
	w := groupWorld(t, "hr", "hr/out", "in", "pub", "wide")
	w.closeHR()
	w.setOwn("hr", extraspec.KeepKey, "10y:1mo")
	w.admit("pub", "192.0.2.1", rw)
	for from, to := range map[string]string{"hr/out": "out", "in": "hr/in", "wide": "pub/wide"} {
		w.hosts["a"].rename(simRoot+"/"+from, simRoot+"/"+to)
	}
	w.run(20 * time.Second)
	w.expectAccess("out", "ALL")
	w.expectAccess("hr/in", "ALL 10.0.0.7=RO")
	w.expectAccess("pub/wide", "ROOT 10.0.0.0/24=RW")
	w.expectPolicies("a", "10y:1mo 10y:1mo 10y:1mo  ")
}

func TestUpgradeChangesNoMember(t *testing.T) {
	made := groupWorld(t, "hr", "hr/old", "hr/old/x", "pub", "pub/x")
	w := newWorld(t)
	w.fsm, w.index = raftfsm.New(raftfsm.Config{}), 0
	for _, cmd := range append([]*raftv1.Command{commandVersion(raftfsm.Version14)}, made.log[1:]...) {
		w.apply(cmd)
	}
	w.closeHR()
	w.must(specsCommand(w.group(), map[string]string{extraspec.KeepKey: "30d:1d"}))
	w.setOwn("hr", extraspec.KeepKey, "1h:all")
	w.expectAccess("hr/old", "ROOT 10.0.0.0/24=RW") // as the released nodes have it
	w.must(commandVersion(raftfsm.Version15))
	w.admit("", "192.0.2.1", ro)
	w.expectAccess("hr/old/x", "ROOT 10.0.0.0/24=RW 192.0.2.1=RO")
	w.expectPolicies("a", "1h:all 30d:1d 30d:1d 30d:1d 30d:1d")
	for name, want := range map[string]string{"hr/old": extraspec.InheritUndecided, "hr/old/x": "", "pub/x": ""} {
		if got := w.named(name).GetExtraSpecs()[extraspec.InheritRulesKey]; got != want {
			t.Errorf("%s has %q, want %q", name, got, want)
		}
	}
	w.setOwn("hr/old", extraspec.InheritRulesKey, "true")
	w.expectAccess("hr/old/x", "ALL 10.0.0.7=RO")
}

func TestUpgradeKeepsAMemberReadOnly(t *testing.T) {
	made := groupWorld(t, "a", "a/ro")
	w := newWorld(t)
	w.fsm, w.index = raftfsm.New(raftfsm.Config{}), 0
	for _, cmd := range append([]*raftv1.Command{commandVersion(raftfsm.Version14)}, made.log[1:]...) {
		w.apply(cmd)
	}
	w.admit("", network, rw)
	w.admit("a", "10.0.0.7", rw)
	w.admit("a/ro", network, ro)
	w.must(commandVersion(raftfsm.Version15))
	w.expectAccess("a/ro", "ROOT 10.0.0.0/24=RO")
}

// dismiss takes a member out of its group, and returns the settings that stay on its dataset.
func (w *world) dismiss(name string) *tarnv1.OwnSettings {
	id := w.named(name).GetId()
	w.must(&raftv1.Command{Verb: &raftv1.Command_ChangeGroup{ChangeGroup: &raftv1.ChangeGroup{GroupId: "s", Epoch: 1, Departed: []string{id}}}})
	list, _ := assignment.ForHost(w.fsm.View(), "a")
	w.run(time.Minute)
	return list[slices.IndexFunc(list, func(a *tarnv1.Assignment) bool { return a.GetShareId() == id })].GetSettings()
}

func TestSettingsStayWithTheDataset(t *testing.T) {
	w := groupWorld(t, "hr")
	w.closeHR()
	w.must(specsCommand(w.group(), map[string]string{extraspec.KeepKey: "30d:1d"}))
	w.setOwn("hr", extraspec.KeepKey, "10s:all")
	w.keepOn(w.named("hr"), "b", "10y:1mo")
	w.hosts["a"].recorded = map[string]*tarnv1.OwnSettings{simRoot + "/renamed": w.dismiss("hr")}
	w.create("hr", "renamed", "renamed/child")
	w.expectAccess("hr", "ROOT 10.0.0.0/24=RW")
	w.expectAccess("renamed", "ALL 10.0.0.7=RO")
	w.expectAccess("renamed/child", "ALL 10.0.0.7=RO")
	w.expectPolicies("a", "30d:1d 10s:all 10s:all")
	w.expectPolicies("b", "30d:1d 10y:1mo 10y:1mo")
}

func TestDatasetGivesItselfNoRight(t *testing.T) {
	w := groupWorld(t, "hr")
	w.closeHR()
	w.hosts["a"].recorded = map[string]*tarnv1.OwnSettings{
		simRoot + "/hr/x": {Specs: map[string]string{extraspec.InheritRulesKey: "group", extraspec.SquashKey: "none"}, Writers: []string{"10.0.0.7"}},
		simRoot + "/y":    {Specs: map[string]string{extraspec.AnonUIDKey: "0", extraspec.RPOKey: "1h"}, Writers: []string{"10.0.0.0/8"}, Readers: []string{"10.0.0.9"}},
		simRoot + "/z":    {Readers: []string{"*"}},
	}
	w.create("hr/x", "y", "z")
	w.expectAccess("hr/x", "ALL")
	w.expectAccess("y", "ROOT 10.0.0.0/24=RW 10.0.0.9=RO")
	w.expectAccess("z", "ROOT")
	if own := w.named("y").GetOwnSpecKeys(); len(own) > 0 {
		t.Errorf("y has its own %q", own)
	}
}

func TestCloneOfAClosedMemberIsClosed(t *testing.T) {
	w := groupWorld(t, "hr", "hr/x", "pub")
	w.closeHR()
	stored, _ := w.fsm.View().Host("a")
	host := proto.CloneOf(stored)
	host.Capabilities["tree_past"] = "true"
	w.must(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: host}}})
	clonable := specsCommand(w.group(), nil)
	clonable.GetSetShareSpecs().GetPromise().CreateShareFromSnapshotSupport = true
	w.must(clonable)
	c := &raftv1.CreateShare{
		Share: &tarnv1.Share{
			Id: "clone", Name: "clone", ProjectId: "p", ShareProto: "NFS", ShareTypeId: "tree", SizeGib: max(1, w.group().GetSizeGib()),
			InPlace: true, Tree: &tarnv1.Tree{}, Origin: &tarnv1.ShareOrigin{ShareId: "s", Guid: 1},
		},
		Replica: &tarnv1.Replica{Id: "clone-a", HostId: "a", Pool: "p", Dataset: "p/tarn-past/clone"},
	}
	for _, name := range []string{"hr/x", "hr", "pub"} {
		c.MemberOrigins = append(c.MemberOrigins, &tarnv1.ShareOrigin{ShareId: w.named(name).GetId(), Guid: 1})
	}
	w.must(&raftv1.Command{Verb: &raftv1.Command_CreateShare{CreateShare: c}})
	w.must(&raftv1.Command{Verb: &raftv1.Command_AllowAccess{AllowAccess: &raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{
		Id: "rule", ShareId: "clone", AccessType: "ip", AccessTo: network, AccessLevel: rw,
	}}}})
	var got []string
	for m := range w.fsm.View().AllMembers("clone") {
		got = append(got, fmt.Sprint(len(w.fsm.View().RulesInForce(m)), m.GetExtraSpecs()[extraspec.SquashKey]))
	}
	if want := []string{"0all", "0all", "1"}; !slices.Equal(got, want) {
		t.Errorf("the members of the clone have %q, want %q", got, want)
	}
}

// restoreKnowing restores a backup, with host b as the one that has recorded the present settings.
func (w *world) restoreKnowing(backup []byte) {
	w.hosts["b"].recorded = map[string]*tarnv1.OwnSettings{}
	list, _ := assignment.ForHost(w.fsm.View(), "b")
	for _, a := range list {
		w.hosts["b"].recorded[a.GetReplicaId()] = a.GetSettings()
	}
	w.restore(backup)
	if a := w.assignmentOf("", "b"); !a.GetUnheard() || a.GetSettings() != nil {
		w.t.Fatalf("the host is told to obey and record the backup: %v", a)
	}
	w.run(time.Minute)
	if raftfsm.Unsettled(w.group()) {
		w.t.Fatalf("the share waits: %v", w.fencing())
	}
}

func TestRestoreGivesNoRightBack(t *testing.T) {
	w := two(t)
	for _, client := range []string{network, "192.0.2.1", "192.0.2.2"} {
		w.admit("", client, rw)
	}
	backup := w.backup()
	w.shutOut("", "192.0.2.1")
	w.must(&raftv1.Command{Verb: &raftv1.Command_UpdateAccess{UpdateAccess: &raftv1.UpdateAccess{Id: "192.0.2.2", AccessLevel: ro}}})
	w.admit("", "10.0.0.7", ro)
	w.admit("", "192.0.2.3", ro)
	w.setOwn("", extraspec.SquashKey, "all")
	w.restoreKnowing(backup)
	w.expectAccess("", "ALL 10.0.0.0/24=RW 10.0.0.7=RO 192.0.2.2=RO")
}

func TestRestoreClosesAMemberAgain(t *testing.T) {
	w := groupWorld(t, "hr", "hr/x", "pub")
	w.admit("", network, rw)
	w.admit("", "192.0.2.1", rw)
	backup := w.backup()
	w.shutOut("", "192.0.2.1")
	w.setOwn("hr", extraspec.InheritRulesKey, "false")
	w.restoreKnowing(backup)
	w.expectAccess("hr/x", "ROOT")
	w.expectAccess("pub", "ROOT 10.0.0.0/24=RW")
}

func TestHostThatIsBehindTheBackupTakesNoRightAway(t *testing.T) {
	w := two(t)
	w.admit("", "192.0.2.1", rw)
	w.setOwn("", extraspec.SquashKey, "all")
	w.hosts["b"].recorded = map[string]*tarnv1.OwnSettings{"s-b": w.assignmentOf("", "b").GetSettings()}
	w.admit("", "192.0.2.2", rw)
	w.setOwn("", extraspec.SquashKey, "root")
	w.restore(w.backup())
	w.run(time.Minute)
	w.expectAccess("", "ROOT 192.0.2.1=RW 192.0.2.2=RW")
}
