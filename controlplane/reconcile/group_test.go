package reconcile

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"tarn/controlplane/assignment"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// simRoot is the root of the tree of the group "s" on every host.
const simRoot = "p/t"

// datasets returns the names of the datasets below simRoot, sorted.
func (h *simHost) datasets() []string {
	all := slices.Clone(h.fresh)
	for _, r := range h.data {
		if strings.HasPrefix(r.dataset, simRoot+"/") && !r.destroyed && !r.gone {
			all = append(all, r.dataset)
		}
	}
	slices.Sort(all)
	return all
}

func (h *simHost) pathOf(dataset string) string {
	if !h.hasPaths {
		return ""
	}
	return "/" + dataset
}

// rename is zfs rename, which takes the children along.
func (h *simHost) rename(from, to string) {
	if slices.Contains(h.datasets(), to) || strings.HasPrefix(to, from+"/") {
		return
	}
	move := func(name *string) {
		if rest, ok := strings.CutPrefix(*name+"/", from+"/"); ok {
			*name = path.Join(to, rest)
		}
	}
	for _, r := range h.data {
		if !r.destroyed {
			move(&r.dataset)
		}
	}
	for i := range h.fresh {
		move(&h.fresh[i])
	}
}

// destroy is zfs destroy -r.
func (h *simHost) destroy(name string) {
	within := func(d string) bool { return strings.HasPrefix(d+"/", name+"/") }
	h.fresh = slices.DeleteFunc(h.fresh, within)
	for _, r := range h.data {
		r.destroyed = r.destroyed || within(r.dataset)
	}
}

// followTree adopts and renames the dataset of a replica in a group, and surveys the tree.
func (h *simHost) followTree(a *tarnv1.Assignment, r *simReplica, out *tarnv1.ReplicaReport) {
	if a.GetGroupId() == "" {
		return
	}
	if r.dataset == "" {
		r.dataset = a.GetDataset()
		r.destroyed = a.GetMemberName() != "" && a.GetRole() == tarnv1.Role_ROLE_ACTIVE && !slices.Contains(h.fresh, r.dataset)
		h.fresh = slices.DeleteFunc(h.fresh, func(d string) bool { return d == r.dataset })
	}
	if r.destroyed && a.GetRole() == tarnv1.Role_ROLE_SECONDARY { // it is sent anew
		r.dataset, r.destroyed = a.GetDataset(), false
	}
	if wanted := a.GetWantedDataset(); wanted != "" && a.GetRole() == tarnv1.Role_ROLE_SECONDARY && r.dataset == a.GetDataset() {
		h.rename(r.dataset, wanted)
	}
	if r.destroyed && h.missing != nil {
		out.Error = h.missing
	}
	if r.dataset != a.GetDataset() {
		out.MovedTo = &tarnv1.Place{Dataset: r.dataset, Path: h.pathOf(r.dataset)}
	}
	if a.GetTree() != nil && (out.GetWritable() || r.ack != nil) {
		out.Tree = h.survey(r.ack.GetOpId())
	}
}

func (h *simHost) survey(op string) *tarnv1.TreeSurvey {
	out := &tarnv1.TreeSurvey{OpId: op, Renamed: map[string]string{}}
	list, _ := assignment.ForHost(h.w.fsm.View(), h.id)
	taken := map[string]bool{}
	for _, a := range list {
		switch r := h.data[a.GetReplicaId()]; {
		case a.GetMemberName() == "":
		case r == nil || a.GetRole() == tarnv1.Role_ROLE_RELEASING:
			taken[a.GetDataset()] = true
		case r.destroyed:
			out.Departed = append(out.Departed, a.GetShareId())
		case r.dataset != simRoot+"/"+a.GetMemberName():
			out.Renamed[a.GetShareId()] = strings.TrimPrefix(r.dataset, simRoot+"/")
		}
	}
	for _, d := range slices.Sorted(slices.Values(h.fresh)) {
		if !taken[d] {
			out.Found = append(out.Found, &tarnv1.TreeDataset{Name: strings.TrimPrefix(d, simRoot+"/"), Path: h.pathOf(d), Settings: h.recorded[d]})
		}
	}
	return out
}

func (w *world) ownerHost(s *tarnv1.Share) string {
	owner, _ := w.fsm.View().Replica(s.GetFencing().GetOwnerReplicaId())
	return owner.GetHostId()
}

// checkGroup is the law that the members of a group never have different owners, nor different writers.
func (w *world) checkGroup(group *tarnv1.Share) {
	writers := map[string]bool{}
	for _, m := range append(w.fsm.View().MembersOf(group), group) {
		if w.ownerHost(m) != w.ownerHost(group) {
			w.t.Fatalf("member %s is on %s, and its group on %s", m.GetName(), w.ownerHost(m), w.ownerHost(group))
		}
		for _, h := range w.hosts {
			if h.writers(m.GetId()) > 0 {
				writers[h.id] = true
			}
		}
	}
	if len(writers) > 1 {
		w.t.Fatalf("members of %s can be written on %v", group.GetId(), writers)
	}
}

// groupWorld has the group "s" on host a with the given members, and its copy on b.
func groupWorld(t fataler, members ...string) *world {
	return groupWorldWith(t, map[string]string{}, members...)
}

func groupWorldWith(t fataler, specs map[string]string, members ...string) *world {
	w := newWorld(t)
	specs["driver_handles_share_servers"], specs["replication_type"] = "false", "dr"
	for _, name := range []string{"a", "b", "c"} {
		w.addHost(name, "z"+name, tarnv1.FenceClass_FENCE_CLASS_HELPER)
	}
	w.must(&raftv1.Command{Verb: &raftv1.Command_PutShareType{PutShareType: &raftv1.PutShareType{ShareType: &tarnv1.ShareType{
		Id: "tree", Name: "tree", ExtraSpecs: specs,
	}}}})
	w.must(&raftv1.Command{Verb: &raftv1.Command_CreateShare{CreateShare: &raftv1.CreateShare{
		Share: &tarnv1.Share{
			Id: "s", Name: "s", ProjectId: "p", ShareProto: "NFS", ShareTypeId: "tree", SnapshotSupport: true, Rpo: durationOf(10 * time.Second),
			InPlace: true, Tree: &tarnv1.Tree{},
		},
		Replica: &tarnv1.Replica{Id: "s-a", HostId: "a", Pool: "p", ManagedFrom: simRoot},
	}}})
	for _, m := range members {
		w.hosts["a"].fresh = append(w.hosts["a"].fresh, simRoot+"/"+m)
	}
	w.run(2 * time.Second)
	w.addReplica("s", "b")
	w.run(10 * time.Second)
	return w
}

func (w *world) group() *tarnv1.Share {
	s, _ := w.fsm.View().Share("s")
	return s
}

// checkCopied requires that every dataset of the owner is a member, with a copy of its name on each host of the group.
func (w *world) checkCopied() {
	w.t.Helper()
	view, owner := w.fsm.View(), w.hosts[w.ownerHost(w.group())]
	var want []string
	for _, m := range view.MembersOf(w.group()) {
		want = append(want, simRoot+"/"+m.GetMemberName())
	}
	if slices.Sort(want); !slices.Equal(want, owner.datasets()) {
		w.t.Fatalf("the members are %v, the datasets %v", want, owner.datasets())
	}
	for _, r := range view.ReplicasOfShare("s") {
		state, worst := view.WorstCopy(w.group(), r)
		if got := w.hosts[r.GetHostId()].datasets(); state > tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC || !slices.Equal(got, want) {
			w.t.Fatalf("the copy on %s is %v (%s), with %v instead of %v", r.GetHostId(), state, worst.GetName(), got, want)
		}
	}
}

func TestGroupRepeatsRenamesThatWaitForEachOther(t *testing.T) {
	w := groupWorld(t, "x", "x/in", "y")
	a, before := w.hosts["a"], slices.Sorted(maps.Keys(w.hosts["b"].data))
	a.rename("p/t/x", "p/t/tmp")
	a.rename("p/t/y", "p/t/x")
	a.rename("p/t/tmp/in", "p/t/y")
	a.rename("p/t/tmp", "p/t/y/under")
	w.run(20 * time.Second)
	w.checkCopied()
	if after := slices.Sorted(maps.Keys(w.hosts["b"].data)); !slices.Equal(before, after) {
		t.Errorf("the copies were %v, and are %v", before, after)
	}
}

func TestGroupDoesNotMoveWithoutANewDataset(t *testing.T) {
	w := groupWorld(t, "x")
	w.hosts["a"].busy = true
	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	w.run(3 * time.Second)
	if w.group().GetFencing().GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_FENCING {
		t.Fatalf("the promotion has not begun: %v", w.group().GetFencing())
	}
	w.hosts["a"].busy, w.hosts["a"].fresh = false, []string{"p/t/late"}
	w.run(20 * time.Second)
	if host := w.ownerHost(w.group()); host != "a" {
		t.Errorf("the group has moved to %s", host)
	}
	w.checkCopied()
}

func TestMembersCountAsOneShareOfTheirProject(t *testing.T) {
	var names []string
	for i := range 500 {
		names = append(names, fmt.Sprint("m", i))
	}
	w := groupWorld(t, names...)
	w.checkCopied()
	if r := w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0); r.Err != nil {
		t.Fatal(r.Err)
	}
	if w.run(5 * time.Second); w.ownerHost(w.group()) != "b" {
		t.Errorf("the group has not moved: %v", w.group().GetFencing())
	}
}

// TestRandomGroup is TestRandomWorld for a group whose datasets are created, renamed and destroyed.
func TestRandomGroup(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w, hosts := groupWorld(t, "x", "x/y"), []string{"a", "b", "c"}
		for i := range rapid.IntRange(1, 16).Draw(t, "steps") {
			if rapid.Bool().Draw(t, "tree") {
				w.changeTree(t)
			} else {
				w.disturb(t, hosts, i)
			}
			w.run(time.Duration(rapid.IntRange(0, 30).Draw(t, "ticks")) * tick)
			w.checkPlannedLosesNothing(t)
		}
		w.calm(hosts)
		for _, h := range w.hosts {
			if h.id != w.ownerHost(w.group()) {
				h.fresh = nil // an operator removes the datasets that a forced promotion has left
			}
		}
		w.run(10 * time.Second)
		w.checkCopied()
	})
}

// changeTree creates, renames or destroys a dataset on the host that may write.
func (w *world) changeTree(t *rapid.T) {
	for _, name := range w.order {
		h := w.hosts[name]
		if h.writers("s") == 0 || raftfsm.Unsettled(w.group()) {
			continue
		}
		all := append([]string{simRoot}, h.datasets()...)
		free := rapid.SampledFrom(all).Draw(t, "parent") + "/" + rapid.SampledFrom([]string{"x", "y", "z"}).Draw(t, "name")
		switch one, change := rapid.SampledFrom(all).Draw(t, "dataset"), rapid.IntRange(0, 3).Draw(t, "change"); {
		case slices.Contains(all, free):
		case one == simRoot || change == 0:
			h.fresh = append(h.fresh, free)
		case change == 1:
			h.destroy(one)
		default:
			h.rename(one, free)
		}
	}
}

func TestOnlyAnOperatorLeavesAMemberBehind(t *testing.T) {
	w := groupWorld(t, "x")
	w.hosts["b"].alone, w.hosts["a"].fresh = true, []string{"p/t/new"}
	w.run(3 * time.Second)
	w.hosts["a"].cut = true
	w.run(40 * time.Second)
	if lost := ForeseeHost(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a"); !strings.Contains(lost.Shares[0].Obstacle, `"s/new" has no copy`) {
		t.Errorf("a failover of the host would move the group: %+v", lost.Shares)
	}
	if r := w.promote("s", "b", "limited", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, time.Hour); r.Err == nil {
		t.Error("a whole member is lost within max_loss")
	}
	if r := w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0); r.Err != nil {
		t.Fatal(r.Err)
	}
	if w.run(40 * time.Second); w.ownerHost(w.group()) != "b" || len(w.fsm.View().MembersOf(w.group())) != 1 {
		t.Errorf("the group has not moved with its one member that has a copy: %v", w.group().GetFencing())
	}
}

func TestGroupIsAsFarBehindAsItsStalestMember(t *testing.T) {
	w := groupWorld(t, "x", "y")
	stalest := w.fsm.View().MembersOf(w.group())[0]
	w.hosts["b"].stalled = stalest.GetId()
	w.run(3 * time.Minute)
	r := NewJudge(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases)).r
	s := r.facts(w.group())
	copied := s.replicas[1]
	own, _ := r.behindAtContact(s, copied)
	if all, known := r.behindAll(s, copied); !known || all < 3*time.Minute || own > time.Minute {
		t.Errorf("the group is %s behind (known: %t), and its own dataset %s", all, known, own)
	}
}

func TestGroupFailsOverAndIsDrainedAsOne(t *testing.T) {
	w := groupWorldWith(t, map[string]string{"tarn:auto_failover": "5m"}, "x", "x/y")
	w.hosts["a"].cut = true
	if w.run(2 * time.Minute); w.ownerHost(w.group()) != "b" {
		t.Fatalf("the group has not failed over: %v", w.group().GetFencing())
	}
	w.calm([]string{"a", "b", "c"})
	w.must(replacement("b", nil))
	if w.run(5 * time.Minute); w.ownerHost(w.group()) == "b" {
		t.Fatalf("the drain has not moved the group: %q", w.drainObstacles("b"))
	}
	w.checkCopied()
}

func TestGroupSnapshotDoesNotWaitForAMemberThatHasLeft(t *testing.T) {
	w := groupWorld(t, "x", "y")
	w.hosts["a"].cut = true
	if r := w.addSnapshot("s", "one"); r.Err != nil {
		t.Fatal(r.Err)
	}
	gone := w.fsm.View().MembersOf(w.group())[0].GetId()
	w.must(&raftv1.Command{Verb: &raftv1.Command_ChangeGroup{ChangeGroup: &raftv1.ChangeGroup{GroupId: "s", Epoch: 1, Departed: []string{gone}}}})
	for whole := range w.fsm.View().SnapshotsOfShare("s") {
		if parts := w.fsm.View().MemberSnapshots(whole); len(parts) == 1 && whole.GetGroupSize() == 2 && parts[0].GetGroupSize() == 2 {
			return
		}
	}
	t.Error("the snapshot waits for three parts")
}
