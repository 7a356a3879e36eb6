package problem

import (
	"fmt"
	"iter"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/controlplane/policy"
	"tarn/controlplane/reconcile"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Input is one node's knowledge of the cluster, and the caller whose problems are wanted.
type Input struct {
	View *raftfsm.View
	Who  gate.Caller
	// Leads is false on followers, which receive no reports.
	Leads  bool
	Soft   *observe.State
	Leases *observe.Leases
	Policy reconcile.Policy
	// Serving computes whether a share is served.
	Serving func(*tarnv1.Share) *tarnv1.Serving
	Actions Actions

	// The remaining fields are needed only for operators.
	Rules *policy.Policy
	// Behind and OtherRules describe the members that are too old, and those with other Rules.
	Behind, OtherRules []string
	Refused            map[string]*tarnv1.Host
	Receivers          []*tarnv1.Receiver
	HeldOrders         func(*raftfsm.View, *tarnv1.Host) []*tarnv1.HeldOrder
	Nodes              []NodeUpkeep
	// RenewEnded and ScrubWithin are those of api.Upkeep.
	RenewEnded, ScrubWithin time.Duration
	// SignOfLife returns the evidence that a silent host is not off, or nil.
	SignOfLife func(hostID string) *tarnv1.SignOfLife
	// KeepsOldStates reports whether a host removes no snapshots by age, since its clock is off by that much.
	KeepsOldStates func(hostID string, off time.Duration) bool
}

// Findings are the problems of a cluster.
type Findings struct {
	// All has every problem, the most important first. A status lists only the first ones.
	All []*tarnv1.Problem
	// Explained counts the problems of each kind that follow from a host that is down.
	Explained map[tarnv1.ProblemKind]int
}

// Find adds the counts and the problems to a status, which describes the control plane already.
func Find(in Input, status *tarnv1.ClusterStatus) Findings {
	t := newTally(in, status)
	t.checkAll()
	t.problems.Fill(status)
	return Findings{All: t.problems.All(), Explained: t.explained}
}

func newTally(in Input, out *tarnv1.ClusterStatus) *tally {
	t := &tally{Input: in, out: out, now: time.Now(), unserved: unserved{}, told: map[groupProblem]bool{}, routine: map[hostPool]int64{}}
	t.explained, t.failovers = map[tarnv1.ProblemKind]int{}, map[string]Failover{}
	t.names, t.snapshots = sync.OnceValue(t.shareNames), sync.OnceValue(t.snapshotNames)
	t.heard = sync.OnceValue(func() *observe.Snapshot { return in.Soft.Snapshot(t.now, in.Leases) })
	t.shortfall = sync.OnceValue(func() func(*tarnv1.Share, []*tarnv1.Replica) reconcile.Shortfall {
		return reconcile.Shortfalls(in.View, t.heard())
	})
	return t
}

// checkAll runs every check whose result the caller may see.
func (t *tally) checkAll() {
	v, who := t.View, t.Who
	switch who.Grant {
	case gate.Operator:
		t.checkMaintenance()
		t.findLostZones()
		t.checkMachines()
		t.checkShares(v.Shares())
		t.checkZones()
		t.checkLeftovers()
		t.checkDiscardedLogs()
		t.checkReceivers()
		t.checkTokens()
	case gate.Reader, gate.Member:
		t.checkShares(v.SharesOfProject(who.Project))
		t.checkTokens()
	}
	t.checkLeader()
}

// tally collects the counts and problems of one ClusterStatus. Its check methods add to them.
type tally struct {
	withoutLeader []*tarnv1.Host // hosts that serve by pledges
	Input
	out *tarnv1.ClusterStatus
	now time.Time
	// heard returns a snapshot of all reports, shortfall a function that compares a share with its
	// promise, and names the result of shareNames. They cost time in proportion to the cluster, so they are
	// computed on first use.
	heard     func() *observe.Snapshot
	shortfall func() func(*tarnv1.Share, []*tarnv1.Replica) reconcile.Shortfall
	names     func() map[string]int
	snapshots func() map[string]int
	problems  List
	unserved  unserved
	explained map[tarnv1.ProblemKind]int // see Findings
	failovers map[string]Failover        // by host
	// zones has the hosts of each zone, and lost the zones that are down. Only operators get them.
	zones map[string][]*tarnv1.Host
	lost  map[string]*lostZone
	// resting has the hosts that are away for maintenance, by id. Only operators get them.
	resting map[string]*tarnv1.Host
	// divergent is the newest of the divergent copies so far that need a person, and divergents their number.
	divergent  *tarnv1.DivergentCopy
	divergents int
	// pruned are the recent ones that another tool's pruning has caused.
	pruned []*tarnv1.DivergentCopy
	// routine has the bytes of the others, by pool, and routineCopies their number.
	routine       map[hostPool]int64
	routineCopies int
	// group is that of the share that is being checked, and told has the groups' problems so far.
	group string
	told  map[groupProblem]bool
	// seen is the observation of the replica observed, which two checks in a row need.
	observed *tarnv1.Replica
	seen     *tarnv1.ReplicaObservation
}

func (t *tally) checkShares(all iter.Seq[*tarnv1.Share]) {
	for s := range all {
		if t.group = s.GetGroupId(); raftfsm.IsMember(s) {
			t.checkMember(s)
			continue
		}
		replicas, serving := t.View.ReplicasOfShare(s.GetId()), t.Serving(s)
		t.checkShare(s)
		t.checkServing(s, serving)
		t.checkCopies(s, replicas)
		t.checkStandby(s, replicas, serving)
		t.checkKey(s, replicas)
		t.noteLoneShare(s, replicas)
		for _, r := range replicas {
			t.checkReplica(s, r, serving)
		}
	}
	t.group = ""
	t.checkOutages()
}

// finding is a problem without its text.
type finding struct {
	kind    tarnv1.ProblemKind
	about   *tarnv1.ProblemResource
	since   *timestamppb.Timestamp
	command string
	code    tarnv1.ReplicaErrorCode
}

// isConsequence reports whether a problem is left out, since maintenance or a lost zone explains it.
func (t *tally) isConsequence(f finding) bool {
	return t.followsFromMaintenance(f) || t.followsFromZone(f)
}

func (t *tally) addProblem(f finding, format string, args ...any) {
	if t.isConsequence(f) {
		return
	}
	if once := (groupProblem{t.group, f.kind}); t.group != "" {
		if t.told[once] {
			return
		}
		t.told[once] = true
	}
	if t.explained != nil && t.followsFromHost(f) {
		t.explained[f.kind]++
	}
	text := display.Named(fmt.Sprintf(format, args...), t.ref)
	t.problems.Add(&tarnv1.Problem{Kind: f.kind, Resource: f.about, Since: f.since, Command: f.command, ErrorCode: f.code}, "%s", text)
}

func (t *tally) aboutCluster() *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_CLUSTER, Id: t.out.GetClusterId()}
}

func aboutNode(id, name string) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_NODE, Id: id, Name: name}
}

func aboutHost(h *tarnv1.Host) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_HOST, Id: h.GetId(), Name: h.GetName()}
}

func aboutShare(s *tarnv1.Share) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_SHARE, Id: s.GetId(), Name: s.GetName(), ProjectId: s.GetProjectId()}
}

func aboutReplica(s *tarnv1.Share, r *tarnv1.Replica) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_REPLICA, Id: r.GetId(), Name: s.GetName(), ProjectId: s.GetProjectId()}
}

// timestampOrNil converts at to a Timestamp, and the zero time to nil.
func timestampOrNil(at time.Time) *timestamppb.Timestamp {
	if at.IsZero() {
		return nil
	}
	return timestamppb.New(at)
}
