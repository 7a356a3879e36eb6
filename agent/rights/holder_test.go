package rights

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/conf"
	"tarn/agent/deadman/wire"
	"tarn/agent/lease"
	tarnv1 "tarn/proto/tarn/v1"
)

// oneReplica is a host with the replica r, and stands in for its lease and its dead-man.
type oneReplica struct {
	Lease
	Replicas
	as     *tarnv1.Assignment
	report *tarnv1.ReplicaReport
	// right is the last grant, or nil. It has ended unless held is set.
	right    *lease.Right
	held     bool
	disarmed []string
}

func (h *oneReplica) Assignment(string) *tarnv1.Assignment    { return h.as }
func (h *oneReplica) MountedAt(string) *tarnv1.Assignment     { return h.as }
func (h *oneReplica) Report(string) *tarnv1.ReplicaReport     { return h.report }
func (h *oneReplica) Assignments() []*tarnv1.Assignment       { return []*tarnv1.Assignment{h.as} }
func (h *oneReplica) Held(string, string, uint64) bool        { return h.held }
func (h *oneReplica) Arm(context.Context, []wire.Armed) error { return nil }

func (h *oneReplica) Right(string) (lease.Right, bool) {
	if h.right == nil {
		return lease.Right{}, false
	}
	return *h.right, true
}

func (h *oneReplica) Disarm(targets ...wire.Target) {
	for _, t := range targets {
		h.disarmed = append(h.disarmed, t.Dataset)
	}
}

// deviation changes a host that serves r, as the dataset tank/home, with a lease for a minute.
type deviation = func(*oneReplica)

func hostWith(t *testing.T, deviations ...deviation) (*Holder, *oneReplica) {
	h := &oneReplica{held: true, right: &lease.Right{Until: time.Minute}}
	h.as = &tarnv1.Assignment{ReplicaId: "r", Pool: "tank", Dataset: "tank/home", Role: tarnv1.Role_ROLE_ACTIVE, Epoch: 1}
	h.right.Target = wire.Target{Engine: conf.StorageZFS, Dataset: "tank/home"}
	for _, deviate := range deviations {
		deviate(h)
	}
	keeper, err := lease.NewKeeper(lease.Config{HostID: "h", SessionID: "s", Renewer: renewer{}, Guard: h, Every: time.Second, Margin: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	layout := conf.Layout{Storage: conf.StorageZFS, Base: "tarn", Pools: []conf.PoolConfig{{Name: "tank"}}}
	return &Holder{Lease: h, keeper: keeper, replicas: h, cfg: Settings{Layout: layout}}, h
}

func leaseHasEnded(h *oneReplica)  { h.held = false }
func grantIsRevoked(h *oneReplica) { h.right = nil }
func isWritable(h *oneReplica)     { h.as.Mirror = &tarnv1.Mirror{} }
func isBackedUp(h *oneReplica)     { h.as.Backup = tarnv1.BackupPart_BACKUP_PART_SOURCE }
func hasAddress(h *oneReplica)     { h.as.Exports = &tarnv1.Exports{Service: &tarnv1.Endpoint{}} }
func liesInBase(h *oneReplica)     { h.as.Dataset = "" }

func hasRole(role tarnv1.Role) deviation { return func(h *oneReplica) { h.as.Role = role } }

// verdict is what a question gets on a host with some deviations.
type verdict struct {
	name       string
	deviations []deviation
	want       bool
}

func with(deviations ...deviation) []deviation { return deviations }

func checkAnswers(t *testing.T, ask func(*Holder, *oneReplica) bool, all []verdict) {
	t.Helper()
	for _, a := range all {
		if got := ask(hostWith(t, a.deviations...)); got != a.want {
			t.Errorf("%s: %t", a.name, got)
		}
	}
}

func TestWhichRightCoversADataset(t *testing.T) {
	checkAnswers(t, func(l *Holder, _ *oneReplica) bool { return l.Covers("r", "tank/home") }, []verdict{
		{"a lease", nil, true},
		{"one that has ended", with(leaseHasEnded), false},
		{"one for another name", with(func(h *oneReplica) { h.right.Target.Dataset = "tank/old" }), false},
		{"one for an address only", with(func(h *oneReplica) { h.right.Target.Engine = conf.TargetAddress }), false},
	})
}

func TestWhoMayHaveWritableMounts(t *testing.T) {
	checkAnswers(t, func(l *Holder, _ *oneReplica) bool { return l.Entitled()["tank/home"] }, []verdict{
		{"an owner", nil, true},
		{"without a lease", with(leaseHasEnded), false},
		{"a writable share", with(leaseHasEnded, isWritable), true},
		{"a backup's source", with(leaseHasEnded, isBackedUp), true},
		{"one that is given back", with(leaseHasEnded, hasRole(tarnv1.Role_ROLE_RELEASING)), true},
	})
	checkAnswers(t, func(l *Holder, _ *oneReplica) bool {
		l.resumed = []*tarnv1.Assignment{{ReplicaId: "saved", Dataset: "tank/saved"}}
		return l.Entitled()["tank/saved"]
	}, []verdict{{"a saved right", nil, true}, {"that has ended", with(leaseHasEnded), false}})
}

// twoReplicas has two assignments under one name, as while members swap their names.
type twoReplicas struct {
	Replicas
	all []*tarnv1.Assignment
}

func (r twoReplicas) Assignments() []*tarnv1.Assignment { return r.all }

func TestNameIsEntitledByAnyOfItsReplicas(t *testing.T) {
	l, h := hostWith(t, leaseHasEnded, isBackedUp)
	l.replicas = twoReplicas{all: []*tarnv1.Assignment{h.as, {ReplicaId: "other", Dataset: "tank/home"}}}
	if got := l.Entitled(); !maps.Equal(got, map[string]bool{"tank/home": true, "r": true, "other": false}) {
		t.Error(got)
	}
}

func TestWhoAsksForALease(t *testing.T) {
	checkAnswers(t, func(l *Holder, h *oneReplica) bool { return len(l.wanted(h.Assignments())) == 1 }, []verdict{
		{"an owner", nil, true},
		{"a copy", with(hasRole(tarnv1.Role_ROLE_SECONDARY)), false},
		{"a backup's source", with(isBackedUp), false},
		{"a writable share", with(isWritable), false},
		{"the same with an address", with(isWritable, hasAddress), true},
		{"an owner on a pool that the host lacks", with(func(h *oneReplica) { h.as.Pool = "gone" }), false},
	})
}

func TestWhomTheDeadmanSpares(t *testing.T) {
	after := func(changes ...func(*tarnv1.Assignment)) func(*Holder, *oneReplica) bool {
		return func(l *Holder, h *oneReplica) bool {
			next := proto.CloneOf(h.as)
			for _, change := range changes {
				change(next)
			}
			l.spareInPlace([]*tarnv1.Assignment{next})
			return len(h.disarmed) > 0
		}
	}
	renamed := func(as *tarnv1.Assignment) { as.Dataset = "tank/new" }
	released := func(as *tarnv1.Assignment) { as.Role = tarnv1.Role_ROLE_RELEASING }
	checkAnswers(t, after(), []verdict{{"an owner that stays", nil, false}})
	checkAnswers(t, after(renamed), []verdict{{"a renamed owner", nil, true}})
	checkAnswers(t, after(renamed, func(as *tarnv1.Assignment) { as.Epoch++ }), []verdict{{"in another epoch", nil, false}})
	checkAnswers(t, after(renamed, func(as *tarnv1.Assignment) { as.Role = tarnv1.Role_ROLE_FENCED }), []verdict{{"that is demoted", nil, false}})
	checkAnswers(t, after(released), []verdict{
		{"an owner that is given back", nil, true},
		{"below the base", with(liesInBase), false},
		{"one that was being demoted", with(hasRole(tarnv1.Role_ROLE_FENCED)), false},
	})
	checkAnswers(t, func(l *Holder, h *oneReplica) bool {
		l.Stopped(h.as)
		return slices.Equal(h.disarmed, []string{"tank/home"})
	}, []verdict{{"a stopped owner", nil, true}, {"a container", with(func(h *oneReplica) { h.as.Container = "tank/all" }), false}})
}

func TestWhatTheEmbeddedServerMayAnswer(t *testing.T) {
	isCopy := hasRole(tarnv1.Role_ROLE_SECONDARY)
	checkAnswers(t, func(l *Holder, _ *oneReplica) bool { return l.MayServe("/home", false) }, []verdict{
		{"a write", nil, true}, {"after the lease", with(leaseHasEnded), false}, {"to a copy", with(isCopy), false},
	})
	checkAnswers(t, func(l *Holder, _ *oneReplica) bool { return l.MayServe("/home", true) }, []verdict{
		{"a read of a copy", with(isCopy, leaseHasEnded), true}, {"of a demoted owner", with(hasRole(tarnv1.Role_ROLE_FENCED)), false},
	})
}

func TestWhichEndpointsHaveAnEnd(t *testing.T) {
	checkAnswers(t, func(l *Holder, _ *oneReplica) bool { return len(l.Ends()) > 0 }, []verdict{
		{"an address", with(hasAddress), true},
		{"none", nil, false},
		{"after the lease", with(hasAddress, leaseHasEnded), false},
		{"without a grant", with(hasAddress, grantIsRevoked), false},
		{"of a writable share", with(hasAddress, isWritable), false},
	})
	checkAnswers(t, func(l *Holder, _ *oneReplica) bool { return l.Ends()["r"] == time.Minute }, []verdict{
		{"a lease", with(hasAddress), true},
		{"a standing right", with(hasAddress, func(h *oneReplica) { h.right.Standing = true }), false},
	})
}

func TestRightOfAnEarlierBootWaitsForALeader(t *testing.T) {
	wakesAfter := func(wait time.Duration, state Admission) bool {
		l, h := hostWith(t)
		l.admission.state = state
		l.saved = &savedRights{keeper: l.keeper, files: map[string]rightFile{"r": {right: *h.right, as: h.as, dormant: true}}}
		return len(l.UseDormantIfAlone(time.Now().Add(wait), time.Now().Add(24*time.Hour))) > 0
	}
	if alone, early, refused := wakesAfter(-time.Hour, Unheard), wakesAfter(time.Hour, Unheard), wakesAfter(-time.Hour, Refused); !alone || early || refused {
		t.Errorf("it is used after the wait: %t, before its end: %t, after a refusal: %t", alone, early, refused)
	}
}
