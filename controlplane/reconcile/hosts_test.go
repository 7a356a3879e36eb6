package reconcile

import (
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/assignment"
	tarnv1 "tarn/proto/tarn/v1"
)

func durationOf(d time.Duration) *durationpb.Duration { return durationpb.New(d) }

// foundGiB is the size of every dataset that is taken over.
const foundGiB = 7

// simHost is a storage host that follows its assignments.
type simHost struct {
	// recorded has the settings of datasets: by replica, or by name for those that have none.
	recorded map[string]*tarnv1.OwnSettings
	w        *world
	id       string
	session  string
	seq      uint64
	// cut off from the control plane and from other hosts; clients still reach it.
	cut bool
	// awaitsTurn: its reports leave its replicas out.
	awaitsTurn bool
	// health of its pool is reported if it is set. While that is SUSPENDED, no replica changes.
	health    string
	integrity *tarnv1.PoolIntegrity
	// missing is the error that it reports for the destroyed datasets of a tree.
	missing *tarnv1.ReplicaError
	// hasPaths: the datasets of its tree are mounted at their names.
	hasPaths bool
	// full: its pool has no room left. It is reported with health.
	full bool
	// busy: a demotion does not come to an end.
	busy bool
	// lagging are the shares that it neither stops nor pulls.
	lagging map[string]bool
	// stalled is a share that it never pulls, also outside of an operation.
	stalled string
	// open is who has files of its shares open; "" for nobody.
	open string
	// alone: other hosts are out of its reach, the control plane is not.
	alone bool
	// slow: it pulls no more often than it is told to, but for a last snapshot.
	slow bool
	// idle: it says so of active replicas that nobody has written to since their newest snapshot.
	idle bool
	// blind: it does not say which snapshots it has.
	blind bool
	// listsNothing: it sends no snapshot lists for a removal.
	listsNothing bool
	// checksNothing: as the target of a promotion it reports no check.
	checksNothing bool
	// confirmsNothing: it sends no PledgeReport, and does not confirm the end of a standing right.
	confirmsNothing bool
	// unexported: it exports nothing.
	unexported bool
	// failing is reported for every replica.
	failing *tarnv1.ReplicaError
	// adds are further fields of every replica's report.
	adds *tarnv1.ReplicaReport
	// loses is the number of its next reports that do not arrive.
	loses int
	// orphans are the datasets whose records have gone.
	orphans []*simReplica
	// adopted means that its members have a snapshot from before their replicas.
	adopted bool
	// obstacle keeps it from purging divergent copies; "" for none.
	obstacle string
	// heardAt is when it last reported.
	heardAt time.Time
	// lease is when it was last asked for with success.
	lease time.Time
	data  map[string]*simReplica
	// fresh are its datasets that no replica has.
	fresh []string
}

// simReplica is a dataset: a history of snapshots, and what is newer than them.
type simReplica struct {
	below *tarnv1.SnapshotList // has the foreign child

	// prunesSole means that only a pin keeps the states in sole, and ignoresPins that none does yet.
	prunesSole, ignoresPins bool

	share    string
	role     tarnv1.Role
	epoch    uint64
	dirty    bool
	history  []uint64
	headAt   time.Time
	equalAt  time.Time
	snaps    map[string]uint64
	ack      *tarnv1.DemoteAck
	seal     *tarnv1.DemoteAck
	size     int64
	revision uint64
	gen      uint64
	gone     bool
	// sole are old states that its policy keeps, and that it does not send.
	sole []uint64
	// assigned is its last assignment, and challenge that of its removal check.
	assigned  *tarnv1.Assignment
	challenge uint64
	// served: it has been the active replica. aside is the epoch whose writes it has put aside, or 0.
	served bool
	aside  uint64
	// dataset is its name if it is in place, and destroyed means that its user has destroyed it.
	dataset   string
	destroyed bool
}

func (r *simReplica) head() uint64 {
	if len(r.history) == 0 {
		return 0
	}
	return r.history[len(r.history)-1]
}

// leased reports that the host may serve writes now.
func (h *simHost) leased() bool { return h.w.now.Before(h.lease.Add(leaseHeld)) }

func (h *simHost) writers(share string) int {
	n := 0
	for _, r := range h.data {
		if r.share == share && r.role == tarnv1.Role_ROLE_ACTIVE && h.leased() {
			n++
		}
	}
	return n
}

// act is one turn: renew the lease, follow the assignments, report.
func (h *simHost) act() {
	if h.cut {
		return
	}
	list, revision := assignment.ForHost(h.w.fsm.View(), h.id)
	for _, a := range list {
		granted, _ := assignment.Entitled(h.w.fsm.View(), h.id, []*tarnv1.LeaseShare{{ShareId: a.GetShareId(), ReplicaId: a.GetReplicaId(), Epoch: a.GetEpoch()}})
		if a.GetRole() == tarnv1.Role_ROLE_ACTIVE && len(granted) == 1 {
			h.w.leases.Grant(h.id, h.w.now)
			h.lease = h.w.now
		}
	}
	report := &tarnv1.ReportRequest{HostId: h.id, SessionId: h.session, Full: true, AssignmentsRevision: revision, OrphansKnown: true, OrphansRevision: revision}
	assigned := make(map[string]bool)
	for _, a := range list {
		assigned[a.GetReplicaId()] = true
		if h.health != "SUSPENDED" {
			report.Replicas = append(report.Replicas, h.follow(a))
		}
	}
	if h.health != "" {
		report.Full, report.Pools = h.health == "ONLINE", []*tarnv1.PoolReport{{Name: "p", Health: h.health, Integrity: h.integrity, TotalCapacityGib: 1000, FreeCapacityGib: 1000}}
		if h.full {
			report.Pools[0].FreeCapacityGib = 0
		}
	}
	host, _ := h.w.fsm.View().Host(h.id)
	for _, o := range host.GetPurges() {
		report.Purges = append(report.Purges, &tarnv1.PurgeReport{Guid: o.GetGuid(), Gone: h.obstacle == "", Error: h.obstacle})
	}
	for id, r := range h.data {
		if !assigned[id] && !h.w.restored && !r.gone {
			h.orphans = append(h.orphans, r)
		}
	}
	maps.DeleteFunc(h.data, func(id string, r *simReplica) bool { return !assigned[id] && !h.w.restored || r.gone })
	for id, r := range h.data {
		if !assigned[id] {
			report.UnknownReplicas = append(report.UnknownReplicas, &tarnv1.UnknownReplica{
				ReplicaId: id, ShareId: r.share, Pool: "p", Dataset: "p/tarn/" + id, Epoch: r.epoch, Primary: r.role == tarnv1.Role_ROLE_ACTIVE,
			})
		}
	}
	if h.awaitsTurn {
		report.Full, report.RestUnchanged, report.Replicas = false, true, nil
	}
	h.seq, h.heardAt = h.seq+1, h.w.now
	report.Sequence = h.seq
	if h.loses > 0 {
		h.loses--
		return
	}
	h.w.soft.Report(report, h.w.now)
}

func (h *simHost) follow(a *tarnv1.Assignment) *tarnv1.ReplicaReport {
	r := h.data[a.GetReplicaId()]
	if r == nil {
		r = &simReplica{share: a.GetShareId(), snaps: make(map[string]uint64)}
		h.data[a.GetReplicaId()] = r
	}
	out := &tarnv1.ReplicaReport{ReplicaId: a.GetReplicaId(), ShareId: a.GetShareId(), Error: h.failing}
	if a.GetEpoch() < r.epoch && h.w.restored {
		// It is ahead of what it is told, and does nothing.
		h.describe(a, r, out)
		out.Ready, out.Writable, out.Lag = false, false, nil
		out.Error = &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_INTERNAL, Retrying: true}
		return out
	}
	if a.GetEpoch() < r.epoch {
		h.w.t.Fatalf("replica %s was told epoch %d after %d", a.GetReplicaId(), a.GetEpoch(), r.epoch)
	}
	if a.GetEpoch() != r.epoch {
		r.equalAt = time.Time{} // An agent knows no more of its lag under another epoch.
	}
	if r.assigned = a; a.GetRemovalCheck() == nil {
		r.challenge = 0
	}
	switch a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		h.serve(a, r)
	case tarnv1.Role_ROLE_SECONDARY:
		h.pull(a, r)
	case tarnv1.Role_ROLE_FENCED:
		h.fence(a, r)
	case tarnv1.Role_ROLE_DELETING:
		h.obeyDeletion(r)
	case tarnv1.Role_ROLE_RELEASING:
		r.gone = h.failing == nil
	}
	if a.GetRole() != tarnv1.Role_ROLE_FENCED || r.role != tarnv1.Role_ROLE_ACTIVE {
		r.role, r.epoch = a.GetRole(), a.GetEpoch()
	}
	if r.size = a.GetSizeGib(); r.size == 0 {
		r.size = foundGiB // what the dataset turned out to have
	}
	r.revision, r.gen = a.GetExports().GetRevision(), a.GetResyncGeneration()
	h.describe(a, r, out)
	h.confirm(a, out)
	h.followTree(a, r, out)
	if out.SettingsRevision = h.recorded[a.GetReplicaId()].GetRevision(); a.GetSettings() == nil {
		out.Settings = h.recorded[a.GetReplicaId()]
	}
	proto.Merge(out, h.adds)
	return out
}

// confirm reports that the host has obeyed the orders about its rights, and checked a promotion's final snapshot.
func (h *simHost) confirm(a *tarnv1.Assignment, out *tarnv1.ReplicaReport) {
	if a.GetFinalGuid() != 0 && a.GetFinalGuid() == out.GetHeadGuid() && !h.checksNothing {
		out.CheckedOpId = a.GetOpId()
	}
	if h.confirmsNothing {
		return
	}
	if a.GetPledge() != nil {
		out.Pledge = &tarnv1.PledgeReport{Ended: out.GetSealAck() != nil}
	}
	asked := []*tarnv1.LeaseShare{{ShareId: a.GetShareId(), ReplicaId: a.GetReplicaId(), Epoch: a.GetEpoch()}}
	granted, _ := assignment.Entitled(h.w.fsm.View(), h.id, asked)
	for _, g := range granted {
		out.EndedStanding = g.GetEndsStanding()
		if out.GetPledge() != nil && g.GetTerms() != nil {
			out.Pledge.Versions = []string{g.GetTerms().GetVersion()}
		}
	}
}

func (h *simHost) serve(a *tarnv1.Assignment, r *simReplica) {
	r.ack, r.seal, r.served = nil, nil, true
	for _, s := range a.GetSnapshots() {
		if s.GetGuid() == 0 && r.snaps[s.GetSnapshotId()] == 0 {
			r.snaps[s.GetSnapshotId()] = h.snapshot(r)
		}
	}
	if r.dirty || r.head() == 0 {
		h.snapshot(r)
	}
	h.prune(a, r)
}

func (h *simHost) snapshot(r *simReplica) uint64 {
	guid := h.w.newGUID()
	h.w.taken[guid] = simSnapshot{at: h.w.now, parent: r.head()}
	r.history, r.headAt, r.dirty = append(r.history, guid), h.w.now, false
	return guid
}

func (h *simHost) prune(a *tarnv1.Assignment, r *simReplica) {
	for _, s := range a.GetRemovedSnapshots() {
		delete(r.snaps, s.GetSnapshotId())
	}
	if h.w.ledger != nil && h.w.now.UnixMilli()%10_000 == 0 {
		h.w.thin(r)
	}
}

// pull copies the source's history, as far as the source can be reached.
func (h *simHost) pull(a *tarnv1.Assignment, r *simReplica) {
	r.ack, r.seal = nil, nil
	h.prune(a, r)
	source := h.w.hosts[a.GetSource().GetHostId()]
	if a.GetShareId() == h.stalled {
		return
	}
	if source == nil || source.cut || h.alone || h.lagging[a.GetShareId()] && a.GetOpId() != "" || h.slow && a.GetOpId() == "" && h.w.now.Sub(r.equalAt) < a.GetCadence().AsDuration() {
		return
	}
	from := source.data[a.GetSource().GetReplicaId()]
	if from == nil || from.head() == 0 {
		return
	}
	// What does not fit the lineage is kept aside, and the common part stays.
	if r.role == tarnv1.Role_ROLE_ACTIVE && h.w.detailed && (r.dirty || !slices.Contains(from.history, r.head())) {
		r.aside = r.epoch
	}
	r.history, r.headAt, r.dirty = h.w.received(r, from), from.headAt, false
	maps.Copy(r.snaps, from.snaps) // what the source has no more stays until it is named
	for _, s := range a.GetRemovedSnapshots() {
		delete(r.snaps, s.GetSnapshotId())
	}
	r.equalAt = h.w.now
}

func (h *simHost) fence(a *tarnv1.Assignment, r *simReplica) {
	if a.GetSeal() {
		if r.head() != 0 {
			r.seal = &tarnv1.DemoteAck{OpId: a.GetOpId(), Epoch: a.GetEpoch(), HeadGuid: r.head(), HeadCreatedAt: timestamppb.New(r.headAt)}
		}
		return
	}
	if h.busy || h.lagging[a.GetShareId()] || h.open != "" {
		return
	}
	if r.ack.GetOpId() != a.GetOpId() {
		r.role = tarnv1.Role_ROLE_FENCED
		r.ack = &tarnv1.DemoteAck{OpId: a.GetOpId(), Epoch: a.GetEpoch(), HeadGuid: h.snapshot(r), HeadCreatedAt: timestamppb.New(h.w.now)}
	}
}

func (h *simHost) inUse(a *tarnv1.Assignment) *tarnv1.InUse {
	use := &tarnv1.InUse{OpId: a.GetPreparingOpId()}
	if h.open != "" {
		use.By, use.Containers = []string{h.open}, strings.HasSuffix(h.open, ".scope")
		if a.GetRole() == tarnv1.Role_ROLE_FENCED && !a.GetSeal() {
			use.OpId, use.Stopping = a.GetOpId(), true
		}
	}
	if use.GetOpId() == "" {
		return nil
	}
	return use
}

func (h *simHost) describe(a *tarnv1.Assignment, r *simReplica, out *tarnv1.ReplicaReport) {
	out.ObservedEpoch, out.ObservedRole, out.Gone = r.epoch, r.role, r.gone
	out.Ready = r.head() != 0 && h.failing == nil
	out.Writable = r.role == tarnv1.Role_ROLE_ACTIVE && out.GetReady()
	out.HeadGuid, out.AppliedSizeGib = r.head(), r.size
	out.AppliedAccessRevision, out.ResyncGeneration = r.revision, r.gen
	out.DemoteAck, out.SealAck = r.ack, r.seal
	out.AppliedRootRevision = a.GetRoot().GetRevision()
	out.InUse, out.Idle = h.inUse(a), h.idle && r.role == tarnv1.Role_ROLE_ACTIVE && !r.dirty
	if out.Rejoined = h.w.detailed && r.served && r.role == tarnv1.Role_ROLE_SECONDARY; r.aside != 0 {
		out.DivergentCopies = []*tarnv1.DivergentCopy{{Guid: r.aside, Epoch: r.aside}}
	}
	if h.w.detailed {
		out.History = h.extent(r)
	}
	if a.GetListStates() && !h.listsNothing {
		out.SnapshotList = h.list(r)
	}
	if r.head() != 0 {
		out.HeadCreatedAt = timestamppb.New(r.headAt)
	}
	if r.role == tarnv1.Role_ROLE_SECONDARY && !r.equalAt.IsZero() {
		out.Lag = durationOf(h.w.now.Sub(r.equalAt))
	}
	if out.GetReady() && r.role != tarnv1.Role_ROLE_FENCED && !h.unexported {
		out.Exports = []*tarnv1.ReportedExport{{Path: h.id + ":/" + a.GetReplicaId(), MountOptions: new("vers=3")}}
	}
	for _, s := range a.GetSnapshots() {
		guid := r.snaps[s.GetSnapshotId()]
		if h.blind {
			guid = 0
		}
		out.Snapshots = append(out.Snapshots, &tarnv1.SnapshotReport{SnapshotId: s.GetSnapshotId(), Guid: guid, Present: guid != 0})
	}
	for _, s := range a.GetRemovedSnapshots() {
		out.Snapshots = append(out.Snapshots, &tarnv1.SnapshotReport{SnapshotId: s.GetSnapshotId(), Removed: true})
	}
}
