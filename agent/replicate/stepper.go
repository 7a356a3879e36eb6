package replicate

import (
	"context"

	"tarn/agent/cadence"
	"tarn/agent/inventory"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Stepper runs a Worker one decision at a time, without goroutines or timers. The model checker in
// test/model uses it to explore the worker's real code; the agent uses Worker.Run.
type Stepper struct{ w *Worker }

// Memory is the part of a Worker's state that decides who may write and cannot be read from the
// dataset. It is comparable, and its zero value is the state after a start of the agent.
type Memory struct {
	// The fields of the same names in state and episode describe these.
	Released, Opened, Looked, Confirmed, Modified, CaughtUp bool
	// HeadHeld means that the newest snapshot is known to be held as the last one received.
	HeadHeld bool
	// Exported and ReadOnly are the exporter's last answer, if ExportKnown.
	ExportKnown, Exported, ReadOnly bool
	// Diverged means that the source reported a fork after the snapshot Common.
	Diverged bool
	Common   zfs.GUID
}

// Action is one decision of a Worker.
type Action struct{ act action }

// ActionKind names an Action.
type ActionKind = kind

// The kinds of actions that the model treats specially.
const (
	ActionIdle     = doIdle
	ActionRefuse   = doRefuse
	ActionPull     = doPull
	ActionMark     = doMark
	ActionWritable = doWritable
	ActionMount    = doMount
	ActionExport   = doExport
)

// NewAction returns an action of the given kind. readOnly applies to an export.
func NewAction(k ActionKind, readOnly bool) Action {
	return Action{action{kind: k, readOnly: readOnly}}
}

// Kind returns the kind of the action.
func (a Action) Kind() ActionKind { return a.act.kind }

// ReadWrite returns the same action, but an export is made writable.
func (a Action) ReadWrite() Action {
	a.act.readOnly = false
	return a
}

// Premises are the facts that guard a Worker's decision: its lease, and the dataset's role and epoch marks.
type Premises struct {
	Lease bool
	Role  string
	Epoch uint64
}

// NewStepper returns a worker that follows a, which may be nil, and remembers m. The properties of
// the dataset with the given GUID count as up to date.
func NewStepper(cfg Config, a *tarnv1.Assignment, m Memory, dataset zfs.GUID) (Stepper, error) {
	w, err := NewWorker(cfg)
	if err != nil {
		return Stepper{}, err
	}
	w.assigned, w.stale = a, true
	s := &w.s
	s.a, s.l, s.backoff = a, w.l, func(kind) bool { return false }
	s.released, s.opened, s.looked, s.confirmed, s.modified = m.Released, m.Opened, m.Looked, m.Confirmed, m.Modified
	s.props.own, s.props.of = zfs.Properties{}, dataset
	s.wantPull, s.caughtUp = true, m.CaughtUp
	if m.ExportKnown {
		s.export = &exportState{active: m.Exported, readOnly: m.ReadOnly}
	}
	if m.Diverged {
		s.diverged, s.forkStays = &m.Common, true // in the model each snapshot after a fork counts as changed
	}
	return Stepper{w}, nil
}

// Refresh reads the dataset. headHeld is Memory.HeadHeld, which refers to the snapshots read.
func (st Stepper) Refresh(ctx context.Context, headHeld bool) error {
	err := st.w.refresh(ctx)
	if headHeld {
		st.w.s.heldLast = st.w.s.f.versions.Newest().GUID
	}
	return err
}

// Memory returns the worker's current Memory.
func (st Stepper) Memory() Memory {
	s := &st.w.s
	m := Memory{
		Released: s.released, Looked: s.looked, Confirmed: s.confirmed, Modified: s.modified, CaughtUp: s.caughtUp,
		HeadHeld: s.heldLast != 0 && s.heldLast == s.f.versions.Newest().GUID,
		Opened:   s.opened && s.f.marks.Role == inventory.RolePrimary, // only a former owner's intent log is ever read
	}
	if e := s.export; e != nil {
		m.ExportKnown, m.Exported, m.ReadOnly = true, e.active, e.active && e.readOnly
	}
	if s.diverged != nil {
		m.Diverged, m.Common = true, *s.diverged
	}
	return m
}

// Assignment returns the assignment that the worker follows.
func (st Stepper) Assignment() *tarnv1.Assignment { return st.w.s.a }

// Assign makes the worker follow a.
func (st Stepper) Assign(a *tarnv1.Assignment) {
	st.w.assigned = a
	st.w.loadAssignment()
}

// Next returns the worker's next action. A non-nil falsify may change the premises of this one decision.
func (st Stepper) Next(falsify func(*Premises)) Action {
	s := st.w.s
	if falsify != nil {
		p := Premises{Lease: s.lease, Role: s.f.marks.Role, Epoch: s.f.marks.Epoch}
		falsify(&p)
		s.lease, s.f.marks.Role, s.f.marks.Epoch = p.Lease, p.Role, p.Epoch
	}
	return Action{step(&s)}
}

// MarkAsOwner returns the action that marks the dataset as the owner in the assignment's epoch.
func (st Stepper) MarkAsOwner() Action {
	return Action{st.w.s.marksFor(inventory.RolePrimary, st.w.s.a.GetEpoch(), "")}
}

// Execute carries out an action.
func (st Stepper) Execute(ctx context.Context, a Action) error { return st.w.execute(ctx, a.act) }

// Fenced reports whether the dataset is marked with an epoch above the assignment's.
func (st Stepper) Fenced() bool { return st.w.s.f.ds != nil && st.w.s.epochAhead() }

// Done reports whether the worker has finished its part of a promotion.
func (st Stepper) Done() bool { return st.w.s.acked() }

// Report returns the replica's report. With done it acknowledges the running promotion.
func (st Stepper) Report(done bool) *tarnv1.ReplicaReport {
	report := st.w.observation()
	if done {
		st.w.acknowledge(report)
	}
	return report
}

// Tracked returns the replica's entry for the snapshot cadence, or false if it may not be snapshotted.
func (st Stepper) Tracked() (cadence.Tracked, bool) { return st.w.tracked() }

// Grant is Worker.Grant.
func (st Stepper) Grant(peerHostID string) (stream.Grant, error) { return st.w.Grant(peerHostID) }

// Pulled gives the worker the result of a pull. versions are the dataset's snapshots after a
// receive, or nil. It returns the GUID of the snapshot that the worker now knows to be held.
func (st Stepper) Pulled(step stream.Step, versions []zfs.Version, err error) zfs.GUID {
	r := pullResult{step: step, versions: versions, err: err}
	if versions != nil {
		r.asked = inventory.Now()
	}
	st.w.pull = &running{cancel: func() {}}
	st.w.handlePull(r)
	return st.w.s.heldLast
}

// RestingProperties returns the properties of an unmounted dataset with the given marks.
func RestingProperties(share, replica, role string, epoch uint64) map[string]string {
	return restingProps(inventory.Marks{Share: share, Replica: replica, Role: role, Epoch: epoch})
}
