package reconcile

import (
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// tellPruning tells a share's users once which snapshots a replica gave up to make room in its pool.
func (r *round) tellPruning(s *shareFacts, rep *tarnv1.Replica, p *tarnv1.EarlyPruning) {
	if p == nil {
		return
	}
	id := uuid.NewSHA1(uuid.NameSpaceOID, fmt.Append(nil, rep.GetId(), p.GetAt().AsTime().UnixNano())).String()
	if _, told := r.view.Message(id); told {
		return
	}
	var kinds []string
	for _, k := range []struct {
		count int32
		text  string
	}{
		{p.GetRecent(), "that no policy kept"},
		{p.GetCopied(), "of the history, which a copy still has"},
		{p.GetAwaited(), "that a copy had not received yet"},
	} {
		if k.count > 0 {
			kinds = append(kinds, fmt.Sprint(k.count, " ", k.text))
		}
	}
	m := r.message(s, resourceOf(s, rep), actionUpdate, detailDriver, fmt.Sprintf(
		"The storage pool was short of space at %s, and snapshots from %s to %s were removed early: %s. `tarn share history %s` lists the states that are left. Ask the operator for space.",
		stamp(p.GetAt().AsTime()), stamp(p.GetOldest().AsTime()), stamp(p.GetNewest().AsTime()), strings.Join(kinds, "; "), s.GetId()), "")
	m.Id = id
	r.batch.Messages = append(r.batch.Messages, m)
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// rolledBack reports that a copy has newer data than the active replica, and waits for a decision.
func (s *shareFacts) rolledBack(target *tarnv1.Replica) bool {
	return s.report(target.GetId()).GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK
}

// RollbackAdvice says why a copy of an active replica that was rolled back cannot be promoted as planned.
func RollbackAdvice(replicaID string) string {
	return "the active replica was rolled back, and this copy has the newer data. To go on from them: `tarn replica promote " + replicaID +
		" --force --reason 'mistaken rollback'`. To keep the rollback, write to the share, and promote when the copy is in sync"
}

// losesHistory says why a replica that was replaced may have states that its successor lacks; "" if it has
// none. A successor has the same policy, but is sent only the history of the active replica.
func (r *round) losesHistory(share *tarnv1.Share, rep *tarnv1.Replica) string {
	if extraspec.Keep(share, rep) == nil {
		return ""
	}
	var successor *observe.ReplicaSeen
	for _, other := range r.view.ReplicasOfShare(share.GetId()) {
		if other.GetMetadata()[schedule.ReplacesKey] == rep.GetId() && !deleting(other) {
			successor = r.obs.Replica(other)
		}
	}
	seen := r.obs.Replica(rep)
	_, silent := r.quiet(rep.GetHostId())
	switch {
	case seen != nil && successor != nil && seen.Report.GetHistory() != nil && successor.Report.GetHistory() != nil:
		if more := seen.Report.GetHistory().GetKeptStates() - successor.Report.GetHistory().GetKeptStates(); more > 0 {
			return fmt.Sprintf("has %d more states of the share's history than its successor", more)
		}
	case rep.GetKeep() != "", seen == nil && !silent, successor == nil:
		return "may have states of the share's history that its successor lacks: their hosts have not said"
	}
	return "" // of the share's policy, on a host that is lost or too old to say
}
