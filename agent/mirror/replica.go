package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/replicate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Config configures a Replica. All fields are required.
type Config struct {
	// Dataset configures the worker of the replica's dataset. The Replica replaces its Exports and
	// Lease, and publishes its own reports through Publish.
	Dataset replicate.Config
	Engine  Engine
	Relay   *Relay
	// ZFS is nil for other storage.
	ZFS *zfs.Host
	// LeaseEnd returns the end of the lease for the service address, and whether it is held now.
	LeaseEnd func() (time.Duration, bool)
	// NoteClients records the clients that are connected to the service address here. FormerClients
	// returns those last recorded on any host, which are reset when the address comes here.
	NoteClients   func([]string)
	FormerClients func() []string
	// Every is the time between two calls of Engine.Apply while nothing changes.
	Every time.Duration
}

const (
	// After a new assignment, the engine is asked every hurried for up to hurryFor, or until it has
	// applied the assignment.
	hurried  = 100 * time.Millisecond
	hurryFor = 15 * time.Second
	// stopTimeout bounds the stopping of the engine's processes when the Replica ends.
	stopTimeout = time.Minute
)

// Replica runs one replica of a writable share. To its replicate.Worker the dataset is that of an
// active replica without copies, whose export is the engine. Run is called once; all other methods are
// safe for concurrent use.
type Replica struct {
	cfg      Config
	worker   *replicate.Worker
	inbound  inbound
	wake     chan struct{}
	unlogged atomic.Bool // see MirrorReport.attributes_unlogged
	// noneOutvoted means that the engine has last counted no outvoted file.
	noneOutvoted atomic.Bool

	// calling is held during calls of the engine, so that no Apply overtakes a Remove.
	calling sync.Mutex

	mu         sync.Mutex
	assigned   *tarnv1.Assignment
	assignedAt time.Time
	mountpoint string                // "" while the worker does not allow the engine to run
	engine     *tarnv1.ReplicaReport // the engine's last report; nil while it does not run

	published *tarnv1.ReplicaReport // used by follow only
}

// NewReplica returns a Replica, which is idle until Run and Assign are called.
func NewReplica(cfg Config) (r *Replica, err error) {
	r = &Replica{cfg: cfg, wake: make(chan struct{}, 1)}
	dataset := cfg.Dataset
	dataset.Exports, dataset.Lease, dataset.Publish = mount{r}, noLease{}, func(*tarnv1.ReplicaReport) { r.poke() }
	r.worker, err = replicate.NewWorker(dataset)
	return r, err
}

// Worker returns the worker of the replica's dataset. Only the Replica may call its Run and Assign.
func (r *Replica) Worker() *replicate.Worker { return r.worker }

// Assign replaces the replica's assignment, and at once closes the connections from other hosts that
// it does not allow.
func (r *Replica) Assign(a *tarnv1.Assignment) {
	r.inbound.allow(a)
	r.mu.Lock()
	r.assigned, r.assignedAt = a, time.Now()
	r.worker.Assign(forDataset(a, r.engine))
	r.mu.Unlock()
	r.poke()
}

// forDataset returns the part of an assignment that concerns the dataset. A new snapshot is wanted only
// while the engine has raised the barrier for it.
func forDataset(a *tarnv1.Assignment, engine *tarnv1.ReplicaReport) *tarnv1.Assignment {
	out := proto.CloneOf(a)
	out.Exports, out.Root = nil, nil
	out.Snapshots = slices.DeleteFunc(out.GetSnapshots(), func(s *tarnv1.WantedSnapshot) bool {
		return s.GetGuid() == 0 && s.GetSnapshotId() != engine.GetMirror().GetBarrier()
	})
	return out
}

func (r *Replica) poke() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run runs the worker and the engine until ctx ends, and then stops the engine's processes: without the
// relay they would reach no other host.
func (r *Replica) Run(ctx context.Context) error {
	defer r.cfg.Relay.register(r)()
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error { return r.worker.Run(running) })
	group.Go(func() error { return r.follow(running) })
	group.Go(func() error { return r.keepDurable(running) })
	err := group.Wait()
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	return errors.Join(err, r.stop(stopping, r.state().mountpoint))
}

// follow passes the assignment to the engine, and publishes the reports, until ctx ends.
func (r *Replica) follow(ctx context.Context) error {
	for {
		r.apply(ctx)
		r.publish()
		select {
		case <-ctx.Done():
			return nil
		case <-r.wake:
		case <-time.After(r.pause()):
		}
	}
}

// state is a consistent copy of the Replica's fields.
type state struct {
	assigned   *tarnv1.Assignment
	mountpoint string
	engine     *tarnv1.ReplicaReport
}

func (r *Replica) state() state {
	r.mu.Lock()
	defer r.mu.Unlock()
	return state{r.assigned, r.mountpoint, r.engine}
}

// pause returns the time until the engine is asked again.
func (r *Replica) pause() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	a, e := r.assigned, r.engine
	_, own := Slot(a.GetMirror(), a.GetReplicaId())
	applied := e.GetMirror().GetRevision() == a.GetMirror().GetRevision() && e.GetMirror().GetBarrier() == a.GetMirror().GetSnapshotId() &&
		(own != tarnv1.SlotState_SLOT_STATE_COMPLETE || e.GetWritable() && e.GetAppliedAccessRevision() == a.GetExports().GetRevision())
	if applied || time.Since(r.assignedAt) > hurryFor {
		return r.cfg.Every
	}
	return min(hurried, r.cfg.Every)
}

// apply calls the engine once, if the dataset is mounted.
func (r *Replica) apply(ctx context.Context) {
	r.calling.Lock()
	defer r.calling.Unlock()
	s := r.state()
	if s.mountpoint == "" || s.assigned.GetRole() != tarnv1.Role_ROLE_ACTIVE {
		return
	}
	a := proto.CloneOf(s.assigned)
	// A dataset with a later epoch has known other members than this assignment names.
	a.Suspended = a.GetSuspended() || r.worker.Report().GetObservedEpoch() > a.GetEpoch()
	if end, held := r.cfg.LeaseEnd(); held && a.GetExports().GetService() != nil {
		a.Exports.LeaseEnd, a.Exports.FormerClients = int64(end), r.cfg.FormerClients()
	}
	report, err := r.cfg.Engine.Apply(ctx, s.mountpoint, a)
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		report = &tarnv1.ReplicaReport{Error: &tarnv1.ReplicaError{
			Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_INTERNAL, Message: "the engine of writable replication fails: " + err.Error(),
			Since: cmp.Or(s.engine.GetError().GetSince(), timestamppb.Now()), Retrying: true,
		}}
	}
	if report.GetMirror() != nil {
		report.Mirror.AttributesUnlogged = r.unlogged.Load()
		r.noneOutvoted.Store(report.Mirror.OutvotedFiles != nil && report.GetMirror().GetOutvotedFiles() == 0)
	}
	if clients := report.GetMirror().GetClients(); len(clients) > 0 {
		r.cfg.NoteClients(clients)
		report.Mirror.Clients = nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.engine = report; report.GetMirror().GetBarrier() != s.engine.GetMirror().GetBarrier() {
		r.worker.Assign(forDataset(r.assigned, report))
	}
}

// stop ends the engine's processes for a mountpoint, which may be "".
func (r *Replica) stop(ctx context.Context, mountpoint string) error {
	r.calling.Lock()
	defer r.calling.Unlock()
	r.mu.Lock()
	r.mountpoint, r.engine = "", nil
	r.mu.Unlock()
	if mountpoint == "" {
		return nil
	}
	return r.cfg.Engine.Remove(ctx, mountpoint)
}

// Report returns the replica's report; nil before the worker has inspected the dataset.
func (r *Replica) Report() *tarnv1.ReplicaReport {
	s, out := r.state(), r.worker.Report()
	if list := out.GetSnapshotList(); list != nil {
		list.OtherData = !r.noneOutvoted.Load()
	}
	if out == nil || s.assigned.GetRole() != tarnv1.Role_ROLE_ACTIVE {
		return out
	}
	e := s.engine
	out.HeadGuid, out.HeadCreatedAt, out.History = 0, nil, nil // no other replica continues from these snapshots
	out.Ready, out.Writable, out.Error = out.GetReady() && e.GetReady(), e.GetWritable(), cmp.Or(out.GetError(), e.GetError())
	out.Exports, out.RuleErrors, out.Mirror = e.GetExports(), e.GetRuleErrors(), cmp.Or(e.GetMirror(), &tarnv1.MirrorReport{})
	out.AppliedAccessRevision, out.AppliedRootRevision = e.GetAppliedAccessRevision(), e.GetAppliedRootRevision()
	if _, own := Slot(s.assigned.GetMirror(), s.assigned.GetReplicaId()); own != tarnv1.SlotState_SLOT_STATE_COMPLETE && e.GetReady() {
		out.AppliedAccessRevision = s.assigned.GetExports().GetRevision() // it admits no client
	}
	return out
}

// publish publishes the report if it has changed in more than its measurements, which the regular full
// reports carry.
func (r *Replica) publish() {
	report := r.Report()
	if report == nil {
		return
	}
	facts := proto.CloneOf(report)
	facts.UsedBytes, facts.DirtyBytes, facts.Idle = 0, 0, false
	for _, b := range facts.GetMirror().GetBacklogs() {
		b.Files, b.Age = 0, nil
	}
	if !proto.Equal(facts, r.published) {
		r.published = facts
		r.cfg.Dataset.Publish(report)
	}
}

// mount is the worker's exporter. The worker applies it when the dataset is mounted and writable, and
// removes it before an unmount.
type mount struct{ *Replica }

// Apply implements replicate.Exporter.
func (m mount) Apply(ctx context.Context, mountpoint string, _ *tarnv1.Exports, _ bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error) {
	if m.state().mountpoint != mountpoint {
		m.makeDurable(ctx)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mountpoint = mountpoint
	m.poke()
	return nil, nil, nil
}

// Remove implements replicate.Exporter.
func (m mount) Remove(ctx context.Context, mountpoint string) error { return m.stop(ctx, mountpoint) }

// Suspend implements replicate.Exporter. The clients go on with another replica.
func (m mount) Suspend(ctx context.Context, mountpoint string) error { return m.stop(ctx, mountpoint) }

// noLease lets the worker keep a brick writable without a lease, since the quorum is the fence.
type noLease struct{}

func (noLease) Held(string, string, uint64) bool { return true }

func (noLease) Changed() <-chan struct{} { return nil }
