package problem

import (
	"tarn/internal/compared"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkComparison adds the problems that a copy's last comparison has found, and that its host does not report as its error.
func (t *tally) checkComparison(s *tarnv1.Share, r *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	const damaged = tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED
	c := compared.Newest(r, report)
	owner, _ := t.View.Replica(s.GetFencing().GetOwnerReplicaId())
	if c == nil || r.GetId() == owner.GetId() || raftfsm.IsGoing(r) {
		return
	}
	hidden := report == nil || report.GetError() != nil && report.GetError().GetCode() != damaged
	if compared.Damaged(c) && hidden {
		t.addDamage(finding{about: aboutReplica(s, r), since: c.GetAt(), code: damaged}, s, r, &tarnv1.ReplicaError{Message: display.Difference(c)})
	}
	if o := c.GetObstacle(); o.GetSourceUnreadable() && o.GetSourceReplicaId() == owner.GetId() && !t.lastReport(owner).GetDamaged() {
		t.addDamage(finding{about: aboutReplica(s, owner), since: o.GetAt(), code: damaged}, s, owner, &tarnv1.ReplicaError{Message: "a comparison could not read all of its data"})
	}
}
