package reconcile

import (
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"tarn/controlplane/schedule"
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

// soleHistory returns the start of the history that a replica's own policy keeps, if no other replica
// reaches as far back. A new copy is sent only the history of the active replica.
func (r *round) soleHistory(rep *tarnv1.Replica) (since time.Time, sole bool) {
	start := func(rep *tarnv1.Replica) (time.Time, bool) {
		seen := r.obs.Replica(rep)
		if seen == nil || seen.Report.GetHistory().GetSince() == nil {
			return time.Time{}, false
		}
		return seen.Report.GetHistory().GetSince().AsTime(), true
	}
	since, known := start(rep)
	if !known || rep.GetKeep() == "" || strings.EqualFold(rep.GetKeep(), schedule.KeepNone) {
		return since, false
	}
	for _, other := range r.view.ReplicasOfShare(rep.GetShareId()) {
		if theirs, known := start(other); known && other.GetId() != rep.GetId() && !deleting(other) && !theirs.After(since) {
			return since, false
		}
	}
	return since, true
}
