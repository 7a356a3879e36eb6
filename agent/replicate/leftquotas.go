package replicate

import (
	"context"
	"fmt"
	"maps"

	"tarn/agent/properties"
	"tarn/agent/retention"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// A former owner may have quotas that its successor has never heard of, as after a promotion under 0.9. It notes them
// before it lifts them, and reports those that the active replica lacks. They are not set there unasked, since they may
// be long outdated.

// liftQuotasOfCopy removes the quotas that a copy must not have.
func (w *Worker) liftQuotasOfCopy(ctx context.Context) error {
	d := *w.s.f.ds
	if had := w.s.shareQuotas(d); len(had) > 0 && retention.HasOwned(w.s.a) {
		if err := w.cfg.Engine.Set(ctx, d.Name, map[string]string{properties.LeftQuotaMark: had.String()}); err != nil {
			return err
		}
	}
	return w.liftQuotas(ctx, d, w.s.quotasToLift())
}

// leftQuotas returns the noted quotas for which the active replica has no value. known is false until it has said so.
func (s *state) leftQuotas() (left properties.Quotas, known bool) {
	if s.f.ds == nil || !s.following() || s.props.share.Quotas == "" {
		return nil, false
	}
	left, active := properties.ParseQuotas(s.f.ds.Local(properties.LeftQuotaMark)), properties.ParseQuotas(s.props.share.Quotas)
	maps.DeleteFunc(left, func(name string, _ int64) bool { return active[name] > 0 })
	return left, true
}

func (s *state) leftQuotasAreSpent() bool {
	if s.f.ds.Local(properties.LeftQuotaMark) == "" {
		return false
	}
	left, known := s.leftQuotas()
	return known && len(left) == 0
}

func (w *Worker) leftQuotasReport() *tarnv1.ReplicaError {
	left, _ := w.s.leftQuotas()
	if len(left) == 0 {
		return nil
	}
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER, Retrying: true,
		Message: fmt.Sprintf("%s had %s, and the active replica lacks that. Set it there with `zfs set`, "+
			"or give it up with `zfs inherit %s %s` on this copy's host", w.l.dataset(), left, properties.LeftQuotaMark, display.ShellWord(w.l.dataset())),
	}
}
