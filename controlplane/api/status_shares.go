package api

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/assignment"
	"tarn/controlplane/reconcile"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkShare counts a share, and finds the problems in its stored record.
func (t *tally) checkShare(s *tarnv1.Share) {
	t.out.Shares++
	if raftfsm.MayStand(s) {
		t.out.SharesServedInIsolation++
	}
	t.checkSecondConsent(s)
	t.checkLosses(s)
	if unknown := raftfsm.Undecided(s); len(unknown) > 0 {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_UNKNOWN_REPLICAS, about: aboutShare(s), since: unknown[0].GetFoundAt(), command: "tarn replica unknown list"},
			"share %s: after the restore a host has newer data of it in %d replicas that the state does not know, and nobody may write: tarn replica unknown list", nameAndID(s), len(unknown))
	}
	if p := s.GetFencing().GetPreparing(); s.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING || p != nil && !p.GetCancelled() {
		t.out.PromotionsRunning++
	}
	t.checkShareStatus(s)
}

func (t *tally) checkShareStatus(s *tarnv1.Share) {
	var text string
	switch status := t.view.ShareStatus(s); status {
	case tarnv1.Status_STATUS_AVAILABLE:
		t.out.SharesAvailable++
		return
	case tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_ERROR_DELETING:
		text = "is in error"
	case tarnv1.Status_STATUS_MANAGE_ERROR:
		text = "cannot be managed as it is; its replica's error says why"
	case tarnv1.Status_STATUS_UNMANAGE_ERROR:
		text = "cannot be unmanaged as it is; its replica's error says why"
	case tarnv1.Status_STATUS_EXTENDING_ERROR, tarnv1.Status_STATUS_SHRINKING_ERROR, tarnv1.Status_STATUS_SHRINKING_POSSIBLE_DATA_LOSS_ERROR, tarnv1.Status_STATUS_REVERTING_ERROR:
		text = "is " + enumWord(status, "STATUS_") + ": `tarn message list --resource " + s.GetId() + "` says why"
	default:
		return
	}
	t.out.SharesError++
	owner, _ := t.view.Replica(s.GetFencing().GetOwnerReplicaId())
	t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SHARE_ERROR, about: aboutShare(s), since: owner.GetError().GetSince(), command: "tarn share show " + s.GetId()},
		"share %s %s", nameAndID(s), text)
}

// checkCopies adds a problem if a share has fewer complete copies than its extra specs require.
func (t *tally) checkCopies(s *tarnv1.Share, replicas []*tarnv1.Replica) {
	owner, _ := t.view.Replica(s.GetFencing().GetOwnerReplicaId())
	if s.GetIsSoftDeleted() || isBeingRemoved(owner) {
		return
	}
	copies := slices.DeleteFunc(slices.Clone(replicas), func(r *tarnv1.Replica) bool { return r.GetId() == owner.GetId() || isBeingRemoved(r) })
	complete := slices.ContainsFunc(copies, func(r *tarnv1.Replica) bool { return r.GetLaunchedAt() != nil })
	if raftfsm.Mirrored(s) {
		complete = len(raftfsm.InSlots(s, raftfsm.SlotComplete)) > 1
	}
	if !complete {
		t.out.SharesWithoutCopy++
	}
	wanted, f := raftfsm.WantedReplicas(s), finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NO_COPY, about: aboutShare(s)}
	switch {
	case s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED || owner.GetLaunchedAt() == nil || wanted == 1:
	case (len(replicas) < wanted || slices.ContainsFunc(replicas, raftfsm.IsOffsite)) && wanted > 0 && t.shortfall()(s) != nil:
		f.kind, f.command = tarnv1.ProblemKind_PROBLEM_KIND_TOO_FEW_REPLICAS, "tarn runbook share without a copy"
		t.addProblem(f, "share %s has %d of the %d replicas that tarn:replicas asks for: %v", nameAndID(s), len(replicas), wanted, t.shortfall()(s))
	case len(copies) == 0 && raftfsm.Mirrored(s):
		f.command = "tarn replica create " + s.GetId() + " --wait"
		t.addProblem(f, "share %s is unprotected, with a single replica: `%s` makes two more", nameAndID(s), f.command)
	case len(copies) == 0:
		f.command = "tarn replica create " + s.GetId() + " --wait"
		t.addProblem(f, "share %s has no copy, so nothing can take it over: `%s` makes one", nameAndID(s), f.command)
	case !complete && raftfsm.Mirrored(s):
		f.since, f.command = copies[0].GetCreatedAt(), "tarn replica list --share "+s.GetId()
		t.addProblem(f, "share %s is unprotected until its new replicas are filled: `%s` shows them", nameAndID(s), f.command)
	case !complete:
		f.since, f.command = copies[0].GetCreatedAt(), "tarn replica show "+copies[0].GetId()
		t.addProblem(f, "share %s has no complete copy yet, so nothing can take it over: `%s` says how far it is", nameAndID(s), f.command)
	}
}

func isBeingRemoved(r *tarnv1.Replica) bool {
	return r.GetStatus() == tarnv1.Status_STATUS_DELETING || r.GetStatus() == tarnv1.Status_STATUS_ERROR_DELETING || raftfsm.Unmanaging(r.GetStatus())
}

// checkReplica counts a replica by its measured state, and finds its problems.
func (t *tally) checkReplica(s *tarnv1.Share, r *tarnv1.Replica, serving *tarnv1.Serving) {
	t.out.Replicas++
	t.out.DivergentCopies += int32(len(r.GetDivergentCopies()))
	switch state, _ := t.view.WorstCopy(s, r); state {
	case tarnv1.ReplicaState_REPLICA_STATE_ACTIVE:
		t.out.ReplicasActive++
	case tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
		t.out.ReplicasInSync++
	case tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC:
		t.out.ReplicasOutOfSync++
	case tarnv1.ReplicaState_REPLICA_STATE_ERROR:
		t.out.ReplicasError++
	}
	active, report := r.GetId() == s.GetFencing().GetOwnerReplicaId(), t.lastReport(r)
	if !active || serving.GetCause() != tarnv1.ServingCause_SERVING_CAUSE_ERROR { // otherwise checkServing has reported the error
		t.checkReplicaError(s, r, report.GetError())
	}
	t.checkRulesAndSnapshots(s, r, report)
	if status := r.GetManualReset().GetStatus(); status != 0 {
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_STATUS_RESET, about: aboutReplica(s, r), command: "tarn replica reset-state " + r.GetId() + " available"}
		t.addProblem(f, "the status of replica %s of share %s was set to %s by hand: `%s` ends that", r.GetId(), quotedName(s), enumWord(status, "STATUS_"), f.command)
	}
	if (!active || raftfsm.Mirrored(s)) && t.leads {
		t.checkLag(s, r, report)
	}
}

// lastReport returns the last report about a replica, or nil if its host is silent or has restarted
// since.
func (t *tally) lastReport(r *tarnv1.Replica) *tarnv1.ReplicaReport {
	if !t.leads {
		return nil
	}
	return t.freshReport(r, t.now)
}

func (c *core) freshReport(r *tarnv1.Replica, now time.Time) *tarnv1.ReplicaReport {
	last := c.Soft.Contact(r)
	if last.Host == nil || last.Replica == nil || last.Replica.Stale || now.Sub(last.Host.At) > last.TTL {
		return nil
	}
	return last.Replica.Report
}

// checkReplicaError adds a problem for the error that a replica's host reports, or else for the stored
// one.
func (t *tally) checkReplicaError(s *tarnv1.Share, r *tarnv1.Replica, reported *tarnv1.ReplicaError) {
	e, inError := cmp.Or(reported, r.GetError()), r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ERROR
	away := e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE || e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE
	if e == nil && !inError || away && raftfsm.IsOffsite(r) && r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
		return
	}
	if !t.who.IsOperator() {
		e = redactError(e)
	}
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_FAILING, about: aboutReplica(s, r), since: e.GetSince(), command: "tarn replica show " + r.GetId(), code: e.GetCode()}
	verb := "reports an error"
	switch {
	case inError:
		f.kind, verb = tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_ERROR, "is in error"
	case e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK:
		f.kind = tarnv1.ProblemKind_PROBLEM_KIND_SOURCE_ROLLED_BACK
	case e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED:
		f.kind = tarnv1.ProblemKind_PROBLEM_KIND_DATA_DAMAGED
	default:
		f.kind = cmp.Or(t.rootCause(s, r, e), f.kind)
	}
	t.addProblem(f, "replica %s of share %s %s: %s", r.GetId(), quotedName(s), verb, e.GetMessage())
}

// rootCause returns the kind of the host's or pool's problem that explains a replica's error, so that
// one cause fires one alert. It returns UNSPECIFIED if there is none.
func (t *tally) rootCause(s *tarnv1.Share, r *tarnv1.Replica, e *tarnv1.ReplicaError) tarnv1.ProblemKind {
	owner, _ := t.view.Replica(s.GetFencing().GetOwnerReplicaId())
	source, _ := t.view.Host(owner.GetHostId())
	seen, _ := t.Soft.Host(r.GetHostId())
	if _, lost := seen.PoolLost(r.GetPool()); lost {
		return tarnv1.ProblemKind_PROBLEM_KIND_POOL_UNHEALTHY
	}
	if e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE && source.GetState() == tarnv1.HostState_HOST_STATE_DOWN {
		return tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN
	}
	return tarnv1.ProblemKind_PROBLEM_KIND_UNSPECIFIED
}

// checkRulesAndSnapshots finds the access rules and snapshots that a replica's host could not apply or
// remove.
func (t *tally) checkRulesAndSnapshots(s *tarnv1.Share, r *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	told := func(text string) string {
		if t.who.IsOperator() {
			return text
		}
		return reconcile.Sentence(nil)
	}
	for _, e := range r.GetRuleErrors() {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_ACCESS_RULE_FAILED, about: aboutReplica(s, r), command: "tarn access list " + s.GetId()},
			"access rule %s of share %s is not in force on replica %s: %s", e.GetAccessRuleId(), quotedName(s), r.GetId(), told(e.GetMessage()))
	}
	for _, snap := range report.GetSnapshots() {
		if snap.GetError() != "" {
			t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SNAPSHOT_FAILED, about: aboutReplica(s, r), command: "tarn snapshot show " + snap.GetSnapshotId()},
				"snapshot %s of share %s fails on replica %s: %s", snap.GetSnapshotId(), quotedName(s), r.GetId(), told(snap.GetError()))
		}
	}
}

func (t *tally) checkLag(s *tarnv1.Share, r *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	seen := t.Soft.Of(s, r, t.now)
	if seen.GetLag() == nil || r.GetStatus() == tarnv1.Status_STATUS_DELETING {
		return
	}
	lag := seen.GetLag().AsDuration()
	filling := Filling(s, r)
	if lag > t.out.GetWorstLag().AsDuration() && !filling && !raftfsm.IsOffsite(r) {
		t.out.WorstLag, t.out.WorstLagReplicaId = durationpb.New(lag), r.GetId()
	}
	if lag > 0 && report.GetMirror().GetFull() {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_FAILING, about: aboutReplica(s, r), command: "tarn replica show " + r.GetId(), code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE},
			"replica %s of share %s has no room for writes that the others took: make room in its pool, or extend the share", r.GetId(), quotedName(s))
	}
	if rpo := assignment.ReplicaRPO(s, r); lag > rpo && !filling {
		t.out.MissedRpo++
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_RPO_MISSED, about: aboutReplica(s, r), since: timestampOrNil(t.now.Add(rpo - lag)), command: "tarn replica show " + r.GetId()},
			"replica %s of share %s lags %s, %s %s", r.GetId(), quotedName(s), lag.Round(time.Millisecond), promiser(r), rpo)
	}
}

func promiser(r *tarnv1.Replica) string {
	if raftfsm.IsOffsite(r) {
		return "its off-site RPO is"
	}
	return "its type promises"
}
