package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/properties"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Quotas and reservations are in force only on the active replica. A copy has other snapshots, so they could make it refuse
// data that fitted at the source. It keeps them in properties.QuotaMark, from which they are set when it becomes active.

// quotaRetry is the least time between two attempts to set a quota that ZFS has refused.
const quotaRetry = maintainEvery / 2

// quotaRefusal is why the active replica lacks some of its quotas. It is no failure of an action, so nothing waits for it.
type quotaRefusal struct {
	err   error
	since time.Time
	// tried is the time of the last attempt, or zero if the next one is due.
	tried time.Time
}

// lacksRoom reports whether err may be due to a quota or a reservation.
func lacksRoom(err error) bool {
	return errors.Is(err, zfs.ErrNoSpace) || errors.Is(err, zfs.ErrQuota)
}

// shareQuotas returns the quotas that d has to remember as this replica's dataset. A backup has them in zfs.PropRecorded.
func (s *state) shareQuotas(d zfs.Dataset) properties.Quotas {
	if s.kind() != "" {
		return nil
	}
	return properties.ShareQuotas(d, s.a.GetGroupId() != "")
}

// waitingQuotas returns the quotas that the active replica has yet to set.
func (s *state) waitingQuotas() properties.Quotas {
	if !s.inTree() {
		return properties.Waiting(*s.f.ds).Reservations()
	}
	return properties.Waiting(*s.f.ds)
}

func (s *state) quotasDue() bool { return len(s.waitingQuotas()) > 0 && s.quotaRefusal.tried.IsZero() }

// quotasToLift returns the quotas that a copy must not have. A thick volume of a backup stays so.
func (s *state) quotasToLift() properties.Quotas {
	if s.kind() != "" {
		return properties.InForce(*s.f.ds).Limits()
	}
	return properties.InForce(*s.f.ds)
}

// quotaMark returns the value that the dataset's properties.QuotaMark is to have.
func (s *state) quotaMark() string {
	switch {
	case !s.following(): // a member that was recovered alone gets its limits when it is given back
		return properties.Waiting(*s.f.ds).Mark(*s.f.ds)
	case s.props.share.Quotas == "" || s.kind() != "":
		return properties.Marked(*s.f.ds)
	}
	return properties.ParseQuotas(s.props.share.Quotas).Mark(*s.f.ds)
}

func (s *state) quotaMarkDue() bool { return s.quotaMark() != properties.Marked(*s.f.ds) }

// markQuotas gives d's properties.QuotaMark a value.
func (w *Worker) markQuotas(ctx context.Context, d zfs.Dataset, mark string) error {
	w.s.touched = true
	switch mark {
	case properties.Marked(d):
		return nil
	case properties.NoQuotas:
		return w.cfg.Engine.Inherit(ctx, d.Name, properties.QuotaMark)
	}
	return w.cfg.Engine.Set(ctx, d.Name, map[string]string{properties.QuotaMark: mark})
}

// liftQuotas records the share's quotas on d, and then removes those of lifted.
func (w *Worker) liftQuotas(ctx context.Context, d zfs.Dataset, lifted properties.Quotas) error {
	if len(lifted) == 0 {
		return nil
	}
	if err := w.markQuotas(ctx, d, w.s.shareQuotas(d).Mark(d)); err != nil {
		return err
	}
	w.log.Info("quotas are lifted, since only the active replica has any", "dataset", d.Name, "quotas", lifted.String())
	return w.cfg.Engine.Set(ctx, d.Name, lifted.Lifted())
}

// despiteQuotas takes a snapshot of a dataset that is no longer written. If that finds no room, it tries again without quotas.
func (w *Worker) despiteQuotas(ctx context.Context, snapshot func() error) error {
	err, lifted := snapshot(), properties.InForce(*w.s.f.ds)
	if !lacksRoom(err) || len(lifted) == 0 {
		return err
	}
	if err := w.liftQuotas(ctx, *w.s.f.ds, lifted); err != nil {
		return err
	}
	return snapshot()
}

// setQuotas sets the waiting quotas of the active replica, as far as ZFS accepts them.
func (w *Worker) setQuotas(ctx context.Context) error {
	w.s.touched = true
	var refused error
	waiting := w.s.waitingQuotas()
	for name, assignment := range waiting.Each() {
		err := waiting.CheckHistory(ctx, w.cfg.Engine, *w.s.f.ds, name)
		if err == nil {
			err = w.cfg.Engine.Set(ctx, w.l.dataset(), assignment)
		}
		if isRefusal := lacksRoom(err) || refusedValue(err) || errors.Is(err, properties.ErrCutsHistory); err != nil && !isRefusal {
			return err
		}
		if name == zfs.PropRefQuota && lacksRoom(err) {
			w.setInterimQuota(ctx)
		}
		refused = cmp.Or(refused, err)
	}
	if refused != nil {
		w.s.quotaRefusal = quotaRefusal{err: refused, since: cmp.Or(w.s.quotaRefusal.since, time.Now()), tried: time.Now()}
	}
	return nil
}

// setInterimQuota keeps a full dataset full. ZFS lets the last write exceed a refquota, but sets none that is exceeded.
func (w *Worker) setInterimQuota(ctx context.Context) {
	d, err := w.cfg.Engine.Dataset(ctx, w.l.dataset())
	waiting := properties.Waiting(d)
	if err != nil || d.RefQuota != 0 || d.Referenced <= waiting[zfs.PropRefQuota] {
		return
	}
	if err = w.markQuotas(ctx, d, waiting.WithInterim(d.Referenced)); err == nil {
		err = w.cfg.Engine.Set(ctx, d.Name, map[string]string{zfs.PropRefQuota: strconv.FormatInt(d.Referenced, 10)})
	}
	if err != nil {
		w.log.Warn("a dataset that exceeds its refquota may grow", "dataset", d.Name, "err", err)
	}
}

// retryQuotas makes the next attempt at refused quotas due. The dataset is read first, since a person may have set others.
func (w *Worker) retryQuotas() {
	if r := &w.s.quotaRefusal; !r.tried.IsZero() && time.Since(r.tried) >= quotaRetry {
		r.tried, w.s.touched = time.Time{}, true
	}
}

// quotaReport returns the error report for quotas that ZFS has refused, or nil.
func (w *Worker) quotaReport() *tarnv1.ReplicaError {
	r := w.s.quotaRefusal
	if r.err == nil || w.s.f.ds == nil || len(w.s.waitingQuotas()) == 0 {
		return nil
	}
	cause := r.err.Error()
	if lacksRoom(r.err) {
		cause = "the data exceed a quota, or the pool has no room for a reservation"
	}
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER, Retrying: true, Since: timestamppb.New(r.since),
		Message: fmt.Sprintf("%s of %s is not in force: %s. It is set as soon as it fits. Or set another value with `zfs set`, or give it up with `zfs inherit %s %s`",
			w.s.waitingQuotas(), w.l.dataset(), cause, properties.QuotaMark, display.ShellWord(w.l.dataset())),
	}
}
