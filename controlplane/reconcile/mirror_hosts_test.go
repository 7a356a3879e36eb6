package reconcile

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/assignment"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// mirrorWorld is a world with one writable share, "s", whose writes are numbers. Its hosts follow the
// rules of agent/mirror and of the engine, each by the last assignment that it has heard.
type mirrorWorld struct {
	*world
	names  []string
	dead   map[string]bool
	deaf   map[string]bool    // does not reach the control plane
	cut    map[[2]string]bool // pairs of hosts that do not reach each other
	bricks map[string]*simBrick
	aside  []*simBrick
	acked  []int
	// askedAt holds how many writes were acknowledged when each snapshot was asked for.
	askedAt  map[string]int
	sequence uint64
}

type writes map[int]bool

type simBrick struct {
	host      string
	a         *tarnv1.Assignment
	data      writes
	blames    [raftfsm.MirrorSlots]writes // the writes that each slot lacks
	since     [raftfsm.MirrorSlots]time.Time
	snapshots map[string]writes
	leaseEnd  time.Time
	outvoted  int32
	outdated  string // the replica that its host has recorded as such
}

func newMirrorWorld(t fataler, names ...string) *mirrorWorld {
	w := &mirrorWorld{
		world: newWorld(t), names: names, dead: map[string]bool{}, deaf: map[string]bool{}, cut: map[[2]string]bool{},
		bricks: map[string]*simBrick{}, askedAt: map[string]int{},
	}
	for _, name := range names {
		w.must(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: &tarnv1.Host{
			Id: name, Name: name, AvailabilityZone: "z" + name, Backend: "sim", Address: name + ":1", SessionId: "1",
			Capabilities: map[string]string{"service_addresses": "true", "tarn:address_tags": "lan"},
			Pools: []*tarnv1.Pool{{
				Name: "p", ReplicationDomain: "d", TotalCapacityGib: 1000, FreeCapacityGib: 1000, Health: "ONLINE",
				ReplicationTypes: []tarnv1.ReplicationType{tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE},
			}},
		}}}})
	}
	w.must(&raftv1.Command{Verb: &raftv1.Command_PutAddressPool{PutAddressPool: &tarnv1.AddressPool{
		Id: "lan", Name: "lan", Tag: "lan", Prefix: "10.0.0.0/24", Ranges: []string{"10.0.0.10-10.0.0.20"}, Mode: tarnv1.AddressMode_ADDRESS_MODE_L2,
	}}})
	specs := map[string]string{"driver_handles_share_servers": "false", "replication_type": "writable", "tarn:address_pool": "lan"}
	w.must(&raftv1.Command{Verb: &raftv1.Command_PutShareType{PutShareType: &raftv1.PutShareType{ShareType: &tarnv1.ShareType{Id: "t", Name: "t", ExtraSpecs: specs}}}})
	w.must(&raftv1.Command{Verb: &raftv1.Command_CreateShare{CreateShare: &raftv1.CreateShare{
		Share: &tarnv1.Share{
			Id: "s", Name: "s", ProjectId: "p", SizeGib: 1, ShareProto: "NFS", ShareTypeId: "t", SnapshotSupport: true, ExtraSpecs: specs, Mirror: &tarnv1.Mirror{},
		},
		Replica: &tarnv1.Replica{Id: "first", HostId: names[0], Pool: "p"},
	}}})
	w.run(2 * time.Second)
	return w
}

func (w *mirrorWorld) share() *tarnv1.Share {
	s, _ := w.fsm.View().Share("s")
	return s
}

// grow asks for the second replica and its companion.
func (w *mirrorWorld) grow(second, third string) error {
	return w.command(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{
		Replica:   &tarnv1.Replica{Id: w.id(), ShareId: "s", HostId: second, Pool: "p"},
		Companion: &tarnv1.Replica{Id: w.id(), ShareId: "s", HostId: third, Pool: "p"},
	}}})
}

func (w *mirrorWorld) replace(old *tarnv1.Replica, host string) error {
	return w.command(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{
		Replica: &tarnv1.Replica{Id: w.id(), ShareId: "s", HostId: host, Pool: "p"}, Replaces: old.GetId(),
	}}})
}

func (w *mirrorWorld) snapshot(name string) {
	w.askedAt[name] = len(w.acked)
	w.addSnapshot("s", name)
}

func (b *simBrick) slot(id string) (int, tarnv1.SlotState) {
	for i, s := range b.a.GetMirror().GetSlots() {
		if s.GetReplicaId() == id {
			return i, s.GetState()
		}
	}
	return -1, raftfsm.SlotEmpty
}

func (b *simBrick) state() tarnv1.SlotState {
	_, state := b.slot(b.a.GetReplicaId())
	return state
}

func (w *mirrorWorld) runs(b *simBrick) bool {
	return b != nil && !w.dead[b.host] && b.state() > raftfsm.SlotMarking
}

// links returns the bricks, by slot, that the processes of b reach.
func (w *mirrorWorld) links(b *simBrick) map[int]*simBrick {
	all, complete, whole := map[int]*simBrick{}, true, true
	for i, slot := range b.a.GetMirror().GetSlots() {
		peer := w.bricks[slot.GetReplicaId()]
		if slot.GetState() > raftfsm.SlotMarking && w.runs(b) && w.runs(peer) && !w.cut[[2]string{min(b.host, peer.host), max(b.host, peer.host)}] {
			if _, known := peer.slot(b.a.GetReplicaId()); known > raftfsm.SlotMarking && (peer == b || !peer.a.GetSuspended()) && (known != raftfsm.SlotLeaving || b.state() == known) {
				all[i] = peer
			}
		}
		complete = complete && (slot.GetState() != raftfsm.SlotComplete || all[i] != nil)
		whole = whole && (slot.GetState() == raftfsm.SlotEmpty || slot.GetPartial() || all[i] != nil)
	}
	maps.DeleteFunc(all, func(i int, _ *simBrick) bool {
		slot := b.a.GetMirror().GetSlots()[i]
		return !complete && slot.GetState() != raftfsm.SlotComplete || !whole && slot.GetPartial()
	})
	return all
}

func (w *mirrorWorld) serves(b *simBrick) bool {
	return b.state() == raftfsm.SlotComplete && !b.a.GetSuspended() && len(w.links(b)) >= int(b.a.GetMirror().GetQuorum()) && w.agree(b)
}

// agree has two bricks record the third as outdated. They refuse if one of them is.
func (w *mirrorWorld) agree(b *simBrick) bool {
	links, all := w.links(b), b.a.GetMirror().GetSlots()
	at := slices.Sorted(maps.Keys(links))
	filling := func(s *tarnv1.MirrorSlot) bool { return s.GetState() == raftfsm.SlotFilling }
	if len(at) != 2 || b.a.GetMirror().GetQuorum() == 1 || slices.ContainsFunc(all, filling) || all[at[0]].GetPartial() || all[at[1]].GetPartial() {
		return true
	}
	if links[at[0]] == b {
		slices.Reverse(at)
	}
	for i, slot := range at {
		l, other := links[slot], at[1-i]
		known := l.a.GetMirror().GetSlots()
		if absent := known[3-slot-other].GetReplicaId(); l.outdated != absent || absent == "" {
			if l.outdated == known[other].GetReplicaId() || len(l.blames[other]) > 0 {
				return false
			}
			l.outdated = absent
		}
	}
	return true
}

// source reports whether GlusterFS would read from a brick: none of the others has recorded that it lacks a write.
func source(links map[int]*simBrick, slot int) bool {
	return !slices.ContainsFunc(slices.Collect(maps.Values(links)), func(l *simBrick) bool { return len(l.blames[slot]) > 0 })
}

// dieInPreOp lets a host die in a write whose record has reached only the brick of another host.
func (w *mirrorWorld) dieInPreOp(host, reached string) {
	for _, b := range w.allBricks() {
		links := w.links(b)
		for _, to := range links {
			for i := range to.blames {
				if b.host == host && to.host == reached && links[i] == nil && len(w.acked) > 0 && to.data[1] && w.serves(b) {
					to.blame(i, writes{1: true}, w.now)
				}
			}
		}
	}
	w.dead[host] = true
}

func (w *mirrorWorld) hasAddress(b *simBrick) bool {
	return b.a.GetExports().GetService() != nil && w.now.Before(b.leaseEnd) && (w.serves(b) || w.dead[b.host])
}

// write writes through each replica that serves.
func (w *mirrorWorld) write() {
	for _, b := range w.allBricks() {
		if !w.serves(b) {
			continue
		}
		n, links := len(w.acked)+1, w.links(b)
		for _, to := range links {
			to.data[n] = true
			for i := range to.blames {
				if links[i] == nil {
					to.blame(i, writes{n: true}, w.now)
				}
			}
		}
		w.acked = append(w.acked, n)
	}
}

func (b *simBrick) blame(slot int, lacking writes, now time.Time) {
	if len(b.blames[slot]) == 0 {
		b.blames[slot], b.since[slot] = writes{}, now
	}
	maps.Copy(b.blames[slot], lacking)
}

// heal copies some of the writes that b has and others lack. It needs all three bricks.
func (w *mirrorWorld) heal(b *simBrick) {
	links := w.links(b)
	for i := 0; i < raftfsm.MirrorSlots && len(links) == raftfsm.MirrorSlots; i++ {
		lacking := slices.Sorted(maps.Keys(b.blames[i]))
		for _, n := range lacking[:min(len(lacking), 10)] {
			links[i].data[n] = true
			for _, other := range links {
				delete(other.blames[i], n)
			}
		}
		if source(links, i) && b.outdated == links[i].a.GetReplicaId() {
			b.outdated = ""
		}
	}
}

func (w *mirrorWorld) allBricks() (all []*simBrick) {
	for _, id := range slices.Sorted(maps.Keys(w.bricks)) {
		all = append(all, w.bricks[id])
	}
	return all
}

// follow applies an assignment, and returns the replica's report.
func (w *mirrorWorld) follow(host string, a *tarnv1.Assignment) *tarnv1.ReplicaReport {
	id := a.GetReplicaId()
	r := &tarnv1.ReplicaReport{ReplicaId: id, ShareId: "s", ObservedRole: a.GetRole(), ObservedEpoch: a.GetEpoch()}
	b := w.bricks[id]
	if a.GetListStates() {
		r.SnapshotList = &tarnv1.SnapshotList{Round: a.GetListRound(), OtherData: b != nil && b.outvoted > 0}
	}
	if a.GetRole() == tarnv1.Role_ROLE_DELETING {
		if check := a.GetRemovalCheck(); check != nil && !check.GetPassed() && b != nil {
			b.a, r.SnapshotList.Challenge = a, 1
			return r
		}
		if delete(w.bricks, id); b != nil && a.GetSetAside() {
			w.aside = append(w.aside, b)
		}
		r.Gone = true
		return r
	}
	if b == nil {
		b = &simBrick{host: host, data: writes{}, snapshots: map[string]writes{}}
		w.bricks[id] = b
	}
	if b.a.GetEpoch() > a.GetEpoch() {
		r.ObservedEpoch, r.Mirror, b.a.Suspended = b.a.GetEpoch(), &tarnv1.MirrorReport{}, true
		return r
	}
	b.a = a
	if asked := []*tarnv1.LeaseShare{{ShareId: "s", ReplicaId: id, Epoch: a.GetEpoch()}}; a.GetExports().GetService() != nil &&
		assignment.EntitledToAny(w.fsm.View(), host, asked) && w.leases.Grant(host, w.now) {
		b.leaseEnd = w.now.Add(leaseHeld)
	}
	r.Ready, r.Writable, r.AppliedSizeGib, r.AppliedRootRevision = true, w.serves(b), a.GetSizeGib(), a.GetRoot().GetRevision()
	r.Mirror = &tarnv1.MirrorReport{Revision: a.GetMirror().GetRevision(), BrickRunning: w.runs(b), HasQuorum: w.serves(b), OutvotedFiles: new(b.outvoted)}
	for i, slot := range a.GetMirror().GetSlots() {
		if slot.GetState() == raftfsm.SlotMarking && b.state() == raftfsm.SlotComplete {
			b.blame(i, b.data, w.now)
		}
		if n := len(b.blames[i]); n > 0 && slot.GetState() != raftfsm.SlotEmpty {
			r.Mirror.Backlogs = append(r.Mirror.Backlogs, &tarnv1.Backlog{ReplicaId: slot.GetReplicaId(), Files: int64(n), Age: durationpb.New(w.now.Sub(b.since[i]))})
		}
	}
	r.Snapshots = b.followSnapshots()
	return r
}

func (b *simBrick) followSnapshots() (said []*tarnv1.SnapshotReport) {
	for _, s := range b.a.GetSnapshots() {
		if b.snapshots[s.GetSnapshotId()] == nil {
			b.snapshots[s.GetSnapshotId()] = maps.Clone(b.data)
		}
		said = append(said, &tarnv1.SnapshotReport{SnapshotId: s.GetSnapshotId(), Present: true, Guid: uint64(b.host[0])})
	}
	for _, s := range b.a.GetRemovedSnapshots() {
		delete(b.snapshots, s.GetSnapshotId())
		said = append(said, &tarnv1.SnapshotReport{SnapshotId: s.GetSnapshotId(), Removed: true})
	}
	return said
}

// act lets one host hear its assignments, and report.
func (w *mirrorWorld) act(host string) {
	if w.dead[host] || w.deaf[host] {
		return
	}
	w.sequence++
	list, revision := assignment.ForHost(w.fsm.View(), host)
	report := &tarnv1.ReportRequest{HostId: host, SessionId: "1", Sequence: w.sequence, AssignmentsRevision: revision, Full: true}
	for _, a := range list {
		report.Replicas = append(report.Replicas, w.follow(host, a))
	}
	w.soft.Report(report, w.now)
}

func (w *mirrorWorld) run(d time.Duration) { w.runWith(d, func() {}) }

// runWith lets time pass, and calls between after the turn of each host.
func (w *mirrorWorld) runWith(d time.Duration, between func()) {
	w.t.Helper()
	for end := w.now.Add(d); w.now.Before(end); {
		w.now = w.now.Add(tick)
		for _, host := range w.names {
			w.act(host)
			between()
			w.checkMirror()
		}
		for _, b := range w.allBricks() {
			w.heal(b)
		}
		w.leader()
	}
}

// checkMirror fails if a client could read old data, or reach the service address at two hosts.
func (w *mirrorWorld) checkMirror() {
	w.t.Helper()
	addresses := 0
	for _, b := range w.allBricks() {
		if w.hasAddress(b) {
			addresses++
		}
		if w.serves(b) {
			w.checkReads(b)
		}
	}
	if addresses > 1 {
		w.t.Fatalf("the service address is on %d hosts", addresses)
	}
}

// checkReads takes all writes for those of one file. It needs a source, and each source must have them all.
func (w *mirrorWorld) checkReads(b *simBrick) {
	w.t.Helper()
	links, sources := w.links(b), 0
	for i, l := range links {
		if !source(links, i) {
			continue
		}
		if sources++; len(l.data) != len(w.acked) {
			w.t.Fatalf("host %s reads from %s, which has %d of %d writes; its mirror is %v", b.host, l.host, len(l.data), len(w.acked), b.a.GetMirror())
		}
	}
	if sources == 0 {
		w.t.Fatalf("host %s serves from bricks that each lack a write; its mirror is %v", b.host, b.a.GetMirror())
	}
}

// calm ends all faults, and fails unless the share settles with every write on each of its replicas.
func (w *mirrorWorld) calm() []*tarnv1.Replica {
	w.t.Helper()
	clear(w.dead)
	clear(w.deaf)
	clear(w.cut)
	w.run(30*time.Second + time.Duration(len(w.acked))*tick/4)
	replicas := w.fsm.View().ReplicasOfShare("s")
	if n := len(replicas); n != 1 && n != 3 || int(w.share().GetMirror().GetQuorum()) != n/2+1 || len(w.bricks) != n {
		w.t.Fatalf("%d replicas and %d bricks with %v", n, len(w.bricks), w.share().GetMirror())
	}
	for _, r := range replicas {
		if b := w.bricks[r.GetId()]; r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE || len(b.data) != len(w.acked) {
			w.t.Fatalf("replica %s is %s with %d of %d writes; %v", r.GetId(), r.GetReplicaState(), len(b.data), len(w.acked), w.share().GetMirror())
		}
	}
	if !slices.ContainsFunc(w.allBricks(), w.hasAddress) {
		w.t.Fatalf("no host has the service address; %v", w.share().GetMirror())
	}
	w.checkSnapshots()
	before := len(w.log)
	if w.run(10 * time.Second); len(w.log) != before {
		w.t.Fatalf("the log goes on growing: %v", w.log[len(w.log)-1])
	}
	return replicas
}

// checkSnapshots fails if a snapshot is pending, or lacks a write from before its request.
func (w *mirrorWorld) checkSnapshots() {
	w.t.Helper()
	for snap := range w.fsm.View().SnapshotsOfShare("s") {
		for i := range w.fsm.View().InstancesOfSnapshot(snap.GetId()) {
			if i.GetStatus() == tarnv1.Status_STATUS_CREATING {
				w.t.Fatalf("snapshot %s is still being taken on %s", snap.GetId(), i.GetReplicaId())
			}
			for _, n := range w.acked[:w.askedAt[snap.GetId()]] {
				if i.GetStatus() == tarnv1.Status_STATUS_AVAILABLE && !w.bricks[i.GetReplicaId()].snapshots[snap.GetId()][n] {
					w.t.Fatalf("snapshot %s on %s lacks write %d", snap.GetId(), i.GetReplicaId(), n)
				}
			}
		}
	}
}
