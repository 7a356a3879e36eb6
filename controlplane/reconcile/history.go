package reconcile

import (
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	tarnv1 "tarn/proto/tarn/v1"
)

// reportPruning adds a user message, once per event, about the snapshots that a replica removed early
// or skipped, because it was short of space.
func (r *round) reportPruning(s *shareFacts, rep *tarnv1.Replica, p *tarnv1.EarlyPruning) {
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
		{p.GetFormer(), "that only a former policy kept"},
		{p.GetCopied(), "of the history, which a copy still has"},
		{p.GetAwaited(), "that a copy had not received yet"},
		{p.GetSkipped(), "that the copy skipped, since only a newer state fitted"},
	} {
		if k.count > 0 {
			kinds = append(kinds, fmt.Sprint(k.count, " ", k.text))
		}
	}
	place, fate, advice := "The storage pool", "removed early", "Ask the operator for space."
	if p.GetQuotaDataset() != "" {
		place, advice = "A quota that counts snapshots", "The operator can replace it by a refquota."
	}
	if p.GetSkipped() > 0 {
		place, fate = "A copy", "left out or removed early"
	}
	m := r.message(s, resourceOf(s, rep), actionUpdate, detailDriver, fmt.Sprintf(
		"%s was short of space at %s, and snapshots from %s to %s were %s: %s. `tarn share history %s` lists the states that are left. %s",
		place, stamp(p.GetAt().AsTime()), stamp(p.GetOldest().AsTime()), stamp(p.GetNewest().AsTime()), fate, strings.Join(kinds, "; "), s.GetId(), advice), "")
	m.Id = id
	r.batch.Messages = append(r.batch.Messages, m)
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// rolledBack reports whether a secondary has newer data than the active replica, which was rolled
// back, and waits for a decision.
func (s *shareFacts) rolledBack(target *tarnv1.Replica) bool {
	return s.report(target.GetId()).GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK
}

// RollbackAdvice returns the text that explains why a planned promotion is impossible after the active
// replica was rolled back, and lists the options.
func RollbackAdvice(replicaID string) string {
	return "the active replica was rolled back, and this copy has the newer data. To go on from them: `tarn promote " + replicaID +
		" --force --reason 'mistaken rollback'`. To keep the rollback, write to the share, and promote when the copy is in sync"
}
