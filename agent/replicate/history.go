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

	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxStates bounds the states in one answer.
const maxStates = 4096

// isState reports whether users may go back to a snapshot. A deleted snapshot that stays as a base is none.
func isState(v zfs.Version) bool {
	return v.Kind == zfs.KindSnapshot && !strings.HasPrefix(v.Name, naming.RetiredPrefix) && !strings.HasPrefix(v.Name, naming.DivergentPrefix)
}

// statesOf returns the states among versions. The snapshots of other tools after a copy's head are none:
// they have the head's files under a later time.
func statesOf(versions zfs.History, head zfs.GUID, role tarnv1.Role) zfs.History {
	states := slices.DeleteFunc(slices.Clone(versions), func(v zfs.Version) bool { return !isState(v) })
	for role != tarnv1.Role_ROLE_ACTIVE && len(states) > 1 && states.Newest().GUID != head && naming.IsForeign(states.Newest().Name) {
		states = states[:len(states)-1]
	}
	return states
}

// lastState is the head, as far as it is known to be no other tool's snapshot of a copy.
func (s *state) lastState() zfs.GUID {
	if s.mayBeTail() {
		return s.tail.shared
	}
	return s.head().GUID
}

// History answers which states the replica has. It is safe beside Run.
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
	answer := &tarnv1.HistoryAnswer{Total: int32(len(states))}
	if q.GetAt() != nil && len(states) > 0 {
		i := len(states) - 1
		// Another tool's empty snapshot may be of a copy that lagged. The one before it has the true time.
		for ; i > 0; i-- {
			n, counted := written[states[i].GUID]
			if empty := counted && n == 0 && naming.IsForeign(states[i].Name); !empty && !states[i].Creation.After(q.GetAt().AsTime()) {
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
	case naming.IsForeign(name):
		return tarnv1.StateMaker_STATE_MAKER_OTHER_TOOL
	case strings.HasPrefix(name, naming.UserPrefix):
		return tarnv1.StateMaker_STATE_MAKER_USER
	}
	return tarnv1.StateMaker_STATE_MAKER_TARN
}

// extent sums up the dataset's history.
func (s *state) extent(now time.Time) *tarnv1.HistoryExtent {
	states := statesOf(s.f.versions, s.lastState(), s.a.GetRole())
	e := &tarnv1.HistoryExtent{Bytes: s.f.ds.SnapshotsUsed, States: int32(len(states))}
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

// unkept returns the states that users keep as snapshots, and that do not have such a name yet, by that name.
func (s *state) unkept() map[string]zfs.Version {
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

// keepStates gives those states the names of users' snapshots, which every copy is sent and no other
// tool removes.
func (w *Worker) keepStates(ctx context.Context) error {
	var errs []error
	for name, v := range w.s.unkept() {
		errs = append(errs, w.cfg.Engine.RenameSnapshot(ctx, v.Dataset, v.Name, name))
	}
	return errors.Join(errs...)
}

// evict takes snapshots that retention removes away from the clients that have files of them open.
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
