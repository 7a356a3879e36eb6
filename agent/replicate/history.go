package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxStates bounds the states in one answer.
const maxStates = 4096

// isState reports whether a snapshot is a state, one that users may restore from. A deleted snapshot
// that remains as a replication base is not, nor is a snapshot of diverged data.
func isState(v zfs.Version) bool {
	return v.Kind == zfs.KindSnapshot && !strings.HasPrefix(v.Name, naming.RetiredPrefix) && !strings.HasPrefix(v.Name, naming.DivergentPrefix)
}

// statesOf returns the states among versions. On a secondary it omits other tools' snapshots after
// head, which contain the head's files under a misleading later time.
func statesOf(versions zfs.History, head zfs.GUID, role tarnv1.Role) zfs.History {
	states := slices.DeleteFunc(slices.Clone(versions), func(v zfs.Version) bool { return !isState(v) })
	for role != tarnv1.Role_ROLE_ACTIVE && len(states) > 1 && states.Newest().GUID != head && naming.IsForeign(states.Newest().Name) {
		states = states[:len(states)-1]
	}
	return states
}

// lastState returns the GUID of the head. If the newest snapshot may be another tool's and has not
// been examined yet, it returns the newest snapshot known to be on the source instead.
func (s *state) lastState() zfs.GUID {
	if s.mayBeTail() {
		return s.tail.shared
	}
	return s.head().GUID
}

// History returns the replica's states, or only the one for the time in q. It may be called
// concurrently with Run.
func (w *Worker) History(ctx context.Context, q *tarnv1.HistoryQuestion) (*tarnv1.HistoryAnswer, error) {
	versions, err := w.cfg.Engine.Versions(ctx, w.l.dataset())
	if errors.Is(err, zfs.ErrNotExist) {
		return &tarnv1.HistoryAnswer{}, nil
	}
	written, unread := w.cfg.Engine.Written(ctx, w.l.dataset())
	if err = cmp.Or(err, unread); err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	w.mu.Lock()
	states := statesOf(versions, w.view.lastState, w.assigned.GetRole())
	w.mu.Unlock()
	states, _ = retention.Redated(states, cmp.Or(q.GetNow(), timestamppb.Now()).AsTime())
	if q.GetConsistent() {
		states = slices.DeleteFunc(states, func(v zfs.Version) bool { return !naming.IsMarked(v.Name) })
	}
	answer := &tarnv1.HistoryAnswer{Total: int32(len(states))}
	if q.GetAt() != nil && inventory.AssignedKind(w.newestAssignment()) == inplace.Inert { // a clone may follow
		d, _ := w.cfg.Engine.Dataset(ctx, w.l.dataset()) // the clone reports a failure
		if answer.Volume = d.Volume; d.Encrypted && !d.KeyLoaded {
			answer.LockedRoot = d.EncryptionRoot
		}
	}
	if q.GetAt() != nil && len(states) > 0 {
		i := len(states) - 1
		// Skip another tool's empty snapshots: taken on a lagging secondary, they hold older data than
		// their time suggests.
		for ; i > 0; i-- {
			n, counted := written[states[i].GUID]
			if empty := counted && n == 0 && makerOf(states[i].Name) == tarnv1.StateMaker_STATE_MAKER_OTHER_TOOL; !empty && !states[i].Creation.After(q.GetAt().AsTime()) {
				break
			}
		}
		states = states[i : i+1]
		w.pruner.Spare(states[0].GUID)
	}
	for _, v := range states[max(0, len(states)-maxStates):] {
		state := &tarnv1.HistoryState{Guid: uint64(v.GUID), Name: v.Name, TakenAt: timestamppb.New(v.Creation), ChangedBytes: -1, Maker: makerOf(v.Name)}
		if n, counted := written[v.GUID]; counted {
			state.ChangedBytes = n
		}
		answer.States = append(answer.States, state)
	}
	return answer, nil
}

func makerOf(name string) tarnv1.StateMaker {
	switch {
	case naming.IsMarked(name):
		return tarnv1.StateMaker_STATE_MAKER_MARK
	case naming.IsForeign(name):
		return tarnv1.StateMaker_STATE_MAKER_OTHER_TOOL
	case strings.HasPrefix(name, naming.UserPrefix):
		return tarnv1.StateMaker_STATE_MAKER_USER
	}
	return tarnv1.StateMaker_STATE_MAKER_TARN
}

// extent summarizes the dataset's history for the report.
func (s *state) extent(now time.Time) *tarnv1.HistoryExtent {
	states := statesOf(s.f.versions, s.lastState(), s.a.GetRole())
	e := &tarnv1.HistoryExtent{Bytes: s.f.ds.SnapshotsUsed, States: int32(len(states)), ReceivedWhole: s.f.ds.Local(naming.MarkWas) == ""}
	if len(states) == 0 {
		return e
	}
	e.Since = timestamppb.New(states[0].Creation)
	if now.Sub(states[0].Creation) <= time.Hour || s.a.GetKeep() == nil {
		return e
	}
	kept := retention.Kept(s.a.GetKeep(), states, now, false)
	for _, v := range states {
		if kept[v.GUID] && !naming.IsForeign(v.Name) && now.Sub(v.Creation) > time.Hour {
			e.KeptStates++
		}
	}
	return e
}

// statesToKeep returns the states that a user has asked to keep as snapshots and that are not renamed yet,
// keyed by their new names.
func (s *state) statesToKeep() map[string]zfs.Version {
	var states map[string]zfs.Version
	for _, x := range s.a.GetSnapshots() {
		if x.GetManagedFrom() == "" {
			continue
		}
		if v, here := s.f.versions.Find(zfs.GUID(x.GetGuid())); here && !strings.HasPrefix(v.Name, naming.UserPrefix) {
			if states == nil {
				states = map[string]zfs.Version{}
			}
			states[naming.UserPrefix+x.GetSnapshotId()] = v
		}
	}
	return states
}

// keepStates renames the states from statesToKeep to users' snapshots, which are sent to every secondary and
// which no other tool removes.
func (w *Worker) keepStates(ctx context.Context) error {
	var errs []error
	for name, v := range w.s.statesToKeep() {
		errs = append(errs, w.cfg.Engine.RenameSnapshot(ctx, v.Dataset, v.Name, name))
	}
	return errors.Join(errs...)
}

// evict makes the exporter close the clients' open files in snapshots that retention is about to
// destroy.
func (w *Worker) evict(ctx context.Context, names []string) {
	a, readOnly := w.s.a, w.s.following()
	if !w.s.exported(readOnly) || !readOnly && !w.cfg.Lease.Held(a.GetShareId(), a.GetReplicaId(), a.GetEpoch()) {
		return
	}
	want := cmp.Or(proto.CloneOf(a.GetExports()), &tarnv1.Exports{})
	want.ExpiredSnapshots = names
	if _, _, err := w.cfg.Exports.Apply(ctx, w.s.f.ds.Mountpoint, want, readOnly); err != nil {
		w.log.Warn("snapshots could not be taken away from clients", "snapshots", names, "err", err)
		w.Reexport()
	}
}
