package problem

import (
	"cmp"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/assignment"
	"tarn/controlplane/reconcile"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkShare counts a share, and finds the problems in its stored record.
func (t *tally) checkShare(s *tarnv1.Share) {
	t.out.Shares++
	if raftfsm.MayStand(s) || raftfsm.IsBackup(s) || len(t.View.Pledged(s).GetFencing().GetPledging().GetReplicaIds()) > 0 {
		t.out.SharesServedInIsolation++
	}
	t.checkSecondConsent(s)
	t.checkLosses(s)
	if unknown := raftfsm.Undecided(s); len(unknown) > 0 {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_UNKNOWN_REPLICAS, about: aboutShare(s), since: unknown[0].GetFoundAt(), command: "tarn replica unknown list"},
			"%s takes no writes: hosts have %s of it with data that are newer than the restored control-plane backup. Run `tarn replica unknown list`, and decide about each.",
			t.shareText(s), display.Plural(len(unknown), "replica"))
	}
	if p := s.GetFencing().GetPreparing(); s.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING || p != nil && !p.GetCancelled() {
		t.out.PromotionsRunning++
	}
	t.checkShareStatus(s)
}

func (t *tally) checkShareStatus(s *tarnv1.Share) {
	status := t.View.ShareStatus(s)
	if status == tarnv1.Status_STATUS_AVAILABLE {
		t.out.SharesAvailable++
		return
	}
	text, next := "", "tarn share show "+t.shareRef(s)
	switch status {
	case tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_ERROR_DELETING:
		text = "is in error: its host could not create, serve or delete it"
	case tarnv1.Status_STATUS_MANAGE_ERROR:
		text = "cannot be managed: its host has found an obstacle"
	case tarnv1.Status_STATUS_UNMANAGE_ERROR:
		text = "cannot be unmanaged: its host has found an obstacle"
	case tarnv1.Status_STATUS_EXTENDING_ERROR, tarnv1.Status_STATUS_SHRINKING_ERROR, tarnv1.Status_STATUS_SHRINKING_POSSIBLE_DATA_LOSS_ERROR, tarnv1.Status_STATUS_REVERTING_ERROR:
		text, next = "is "+EnumWord(status, "STATUS_")+": its last change has failed", "tarn message list --resource "+s.GetId()
	default:
		return
	}
	t.out.SharesError++
	owner, _ := t.View.Replica(s.GetFencing().GetOwnerReplicaId())
	t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SHARE_ERROR, about: aboutShare(s), since: owner.GetError().GetSince(), command: t.remedyFor(owner, "tarn share show "+s.GetId())},
		"%s %s. Run `%s` to see why.", t.shareText(s), text, next)
}

func isBeingRemoved(r *tarnv1.Replica) bool {
	return r.GetStatus() == tarnv1.Status_STATUS_DELETING || r.GetStatus() == tarnv1.Status_STATUS_ERROR_DELETING || raftfsm.Unmanaging(r.GetStatus())
}

// checkReplica counts a replica by its measured state, and finds its problems.
func (t *tally) checkReplica(s *tarnv1.Share, r *tarnv1.Replica, serving *tarnv1.Serving) {
	t.out.Replicas++
	t.out.DivergentCopies += int32(len(r.GetDivergentCopies()))
	for _, c := range r.GetDivergentCopies() {
		t.noteDivergent(r.GetHostId(), c)
	}
	switch state, _ := t.View.WorstCopy(s, r); state {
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
		t.checkReplicaError(s, r, report)
	}
	t.checkComparison(s, r, report)
	t.checkRulesAndSnapshots(s, r, report)
	t.checkDurability(s, r, report)
	t.checkOutvoted(s, r, report)
	t.checkHidden(s, r, report)
	t.checkEncryption(s, r)
	if status := r.GetManualReset().GetStatus(); status != 0 {
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_STATUS_RESET, about: aboutReplica(s, r), command: "tarn replica reset-state " + r.GetId() + " available"}
		t.addProblem(f, "%s has the status %s: it was set by hand. Run `tarn replica reset-state %s available` to end that.", t.replicaText(s, r), EnumWord(status, "STATUS_"), t.replicaRef(s, r))
	}
	if (!active || raftfsm.Mirrored(s)) && t.Leads {
		t.checkLag(s, r, report)
	}
}

// checkDurability adds a problem for a brick whose pool keeps extended attributes out of its intent log.
func (t *tally) checkDurability(s *tarnv1.Share, r *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	if !report.GetMirror().GetAttributesUnlogged() {
		return
	}
	f, advice := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_WRITES_NOT_DURABLE, about: aboutReplica(s, r), command: "tarn replica show " + r.GetId()}, "Ask the operator"
	if host, _ := t.View.Host(r.GetHostId()); t.Who.IsOperator() {
		f.command = "zpool set feature@zilsaxattr=enabled " + display.ShellWord(r.GetPool())
		advice = "Run `" + f.command + "` on " + host.GetName() + "; it needs OpenZFS 2.2"
	}
	t.addProblem(f, "%s can lose acknowledged writes in a power cut: its pool lacks the feature zilsaxattr, or has refused sync=always. %s.", t.replicaText(s, r), advice)
}

// checkOutvoted adds a problem for a brick that has saved files from a heal.
func (t *tally) checkOutvoted(s *tarnv1.Share, r *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	n := report.GetMirror().GetOutvotedFiles()
	if n == 0 {
		return
	}
	f, advice := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_FILES_OUTVOTED, about: aboutReplica(s, r), command: "tarn runbook TarnFilesOutvoted"}, "Ask the operator"
	if host, _ := t.View.Host(r.GetHostId()); t.Who.IsOperator() {
		advice = "Look into " + report.GetMountpoint() + "/outvoted on " + host.GetName() + ", and see `" + f.command + "`"
	}
	t.addProblem(f, "%s has %s: a heal has taken writes out of the share that no other replica may have. %s.", t.replicaText(s, r), display.Plural(int(n), "outvoted file"), advice)
}

// checkHidden adds a problem for a tree with files below the mountpoint of a member.
func (t *tally) checkHidden(s *tarnv1.Share, r *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	found := report.GetTree().GetHiddenFiles()
	if found == "" {
		return
	}
	if !t.Who.IsOperator() {
		found = "Ask the operator."
	}
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_FILES_HIDDEN, about: aboutReplica(s, r), command: "tarn replica show " + r.GetId()}
	t.addProblem(f, "%s has files that no program sees. %s", t.replicaText(s, r), found)
}

// lastReport returns the last report about a replica, or nil if its host is silent or has restarted
// since.
func (t *tally) lastReport(r *tarnv1.Replica) *tarnv1.ReplicaReport {
	if !t.Leads {
		return nil
	}
	return t.Soft.FreshReport(r, t.now)
}

// checkReplicaError adds a problem for the error that a replica's host reports, or else for the stored
// one.
func (t *tally) checkReplicaError(s *tarnv1.Share, r *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	e, inError := cmp.Or(report.GetError(), r.GetError()), r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ERROR
	away := e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE || e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE
	if e == nil && !inError || away && t.mayRest(s, r) {
		return
	}
	if !t.Who.IsOperator() {
		e = RedactError(e)
	}
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_FAILING, about: aboutReplica(s, r), since: e.GetSince(), command: t.remedyFor(r, "tarn replica show "+r.GetId()), code: e.GetCode()}
	verb := "reports an error"
	switch {
	case inError:
		f.kind, verb = tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_ERROR, "is in error"
	case e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK:
		f.kind = tarnv1.ProblemKind_PROBLEM_KIND_SOURCE_ROLLED_BACK
	case e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED:
		t.addDamage(f, s, r, e)
		return
	default:
		f.kind = cmp.Or(t.rootCause(s, r, e), f.kind)
	}
	if obstacle := obstacleToPromotion(s, r); f.kind == tarnv1.ProblemKind_PROBLEM_KIND_SOURCE_ROLLED_BACK && obstacle != "" {
		t.addProblem(f, "%s has newer data than the active replica, which was rolled back. %s: see `tarn share show %s`.", t.replicaText(s, r), obstacle, t.shareRef(s))
		return
	}
	if e != nil && isCatchingUp(report) { // the advice of the stored error could now do harm
		t.addProblem(f, "%s had an error, and is catching up. See `tarn replica show %s`.", t.replicaText(s, r), t.replicaRef(s, r))
		return
	}
	t.addProblem(f, "%s %s: %s. See `tarn replica show %s`.", t.replicaText(s, r), verb, ended(t.causeOf(r, e)), t.replicaRef(s, r))
}

// obstacleToPromotion says why the promotion that a copy advises after a rollback would be refused, or returns "".
func obstacleToPromotion(s *tarnv1.Share, r *tarnv1.Replica) string {
	switch {
	case s.GetFencing().GetTargetReplicaId() != "":
		return "A promotion is running"
	case isBeingRemoved(r):
		return "The copy is being removed"
	}
	return ""
}

// causeOf returns the message of a replica's error, unless that advises a mend which would be refused.
func (t *tally) causeOf(r *tarnv1.Replica, e *tarnv1.ReplicaError) string {
	if top, _ := t.View.Replica(t.View.Promotable(r)); e.GetNeedsFullStream() && t.Actions.Mend(top) != nil {
		return "it can receive no increment, and cannot be sent anew now"
	}
	return cmp.Or(e.GetMessage(), "its host has given no cause")
}

func isCatchingUp(report *tarnv1.ReplicaReport) bool {
	return report.GetError() == nil && (report.GetTransfer() != nil || report.GetHeadGuid() != 0)
}

// mayRest reports whether a replica may be away, and has not missed its RPO. That of a new one counts from its creation.
func (t *tally) mayRest(s *tarnv1.Share, r *tarnv1.Replica) bool {
	since := cmp.Or(r.GetOffsite().GetSyncedAt(), r.GetCreatedAt()).AsTime()
	return raftfsm.MayBeAway(r) && (r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC || t.now.Sub(since) <= assignment.ReplicaRPO(s, r))
}

// remedyFor returns the command that ends a replica's error if there is one, and otherwise the given command.
func (t *tally) remedyFor(r *tarnv1.Replica, otherwise string) string {
	if t.lastReport(r).GetError().GetReceivedMarks() && t.Who.IsOperator() {
		return "tarn setup --reclaim " + display.ShellWord(r.GetPool())
	}
	return otherwise
}

// rootCause returns the kind of the host's or pool's problem that explains a replica's error, so that
// one cause fires one alert. It returns UNSPECIFIED if there is none.
func (t *tally) rootCause(s *tarnv1.Share, r *tarnv1.Replica, e *tarnv1.ReplicaError) tarnv1.ProblemKind {
	owner, _ := t.View.Replica(s.GetFencing().GetOwnerReplicaId())
	source, _ := t.View.Host(owner.GetHostId())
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
		if t.Who.IsOperator() {
			return text
		}
		return reconcile.Sentence(nil)
	}
	for _, e := range r.GetRuleErrors() {
		rule, _ := t.View.AccessRule(e.GetAccessRuleId())
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_ACCESS_RULE_FAILED, about: aboutReplica(s, r), command: "tarn access list " + s.GetId()},
			"access rule %s is not in force on %s: %s. Check it with `tarn access list %s`.", cmp.Or(rule.GetAccessTo(), e.GetAccessRuleId()), t.replicaText(s, r), ended(told(e.GetMessage())), t.shareRef(s))
	}
	for _, snap := range report.GetSnapshots() {
		if snap.GetError() != "" {
			f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SNAPSHOT_FAILED, about: aboutReplica(s, r), command: "tarn snapshot show " + snap.GetSnapshotId()}
			t.addProblem(f, "snapshot %s fails on %s: %s. See `%s`.", snap.GetSnapshotId(), t.replicaText(s, r), ended(told(snap.GetError())), f.command)
		}
	}
}

func (t *tally) checkLag(s *tarnv1.Share, r *tarnv1.Replica, report *tarnv1.ReplicaReport) {
	seen := t.observation(s, r)
	if seen.GetLag() == nil || r.GetStatus() == tarnv1.Status_STATUS_DELETING {
		return
	}
	lag := seen.GetLag().AsDuration()
	filling := Filling(s, r)
	switch away := raftfsm.MayBeAway(r); {
	case away && lag > t.out.GetWorstOffsiteLag().AsDuration():
		t.out.WorstOffsiteLag, t.out.WorstOffsiteLagReplicaId = durationpb.New(lag), r.GetId()
	case !away && !filling && lag > t.out.GetWorstLag().AsDuration():
		t.out.WorstLag, t.out.WorstLagReplicaId = durationpb.New(lag), r.GetId()
	}
	if lag > 0 && report.GetMirror().GetFull() {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_FAILING, about: aboutReplica(s, r), command: "tarn replica show " + r.GetId(), code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE},
			"%s lacks writes that the others took: it has no room for them. Make room in its pool, or extend the share.", t.replicaText(s, r))
	}
	if rpo := assignment.ReplicaRPO(s, r); lag > rpo && !filling {
		t.out.MissedRpo++
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_RPO_MISSED, about: aboutReplica(s, r), since: timestampOrNil(t.now.Add(rpo - lag))}
		if t.isConsequence(f) { // a lost zone has thousands, whose texts would be thrown away
			return
		}
		f.command = "tarn replica show " + r.GetId()
		t.addProblem(f, "%s lags %s: %s %s. Run `tarn replica show %s` to see why.",
			t.replicaText(s, r), display.ShortDuration(lag), promiser(r), display.ShortDuration(rpo), t.replicaRef(s, r))
	}
}

func promiser(r *tarnv1.Replica) string {
	if raftfsm.IsOffsite(r) {
		return "its off-site RPO is"
	}
	return "its RPO is"
}

// checkMember finds the problems of a group's member. The counts have the group as one share.
func (t *tally) checkMember(s *tarnv1.Share) {
	if reconcile.Departs(t.View, s, t.lastReport) {
		return
	}
	whole := t.out
	t.out = &tarnv1.ClusterStatus{}
	copyWorstLags(t.out, whole)
	replicas := t.View.ReplicasOfShare(s.GetId())
	t.checkShareStatus(s)
	t.checkUndecided(s)
	t.checkLosses(s)
	t.checkCopies(s, replicas)
	for _, r := range replicas {
		t.checkReplica(s, r, nil)
	}
	copyWorstLags(whole, t.out)
	whole.DivergentCopies += t.out.GetDivergentCopies()
	t.out = whole
}

func copyWorstLags(to, from *tarnv1.ClusterStatus) {
	to.WorstLag, to.WorstLagReplicaId = from.GetWorstLag(), from.GetWorstLagReplicaId()
	to.WorstOffsiteLag, to.WorstOffsiteLagReplicaId = from.GetWorstOffsiteLag(), from.GetWorstOffsiteLagReplicaId()
}

// groupProblem identifies the problems that are listed once for all members of a group.
type groupProblem struct {
	groupID string
	kind    tarnv1.ProblemKind
}

// Filling reports whether r is a new replica of a writable share that is not complete yet. Like any
// first copy it promises nothing, so its lag does not count.
func Filling(s *tarnv1.Share, r *tarnv1.Replica) bool {
	return raftfsm.Mirrored(s) && raftfsm.SlotOf(s, r.GetId()).GetState() != raftfsm.SlotComplete
}

// RedactError replaces an error's message with a generic one, because the agent's text may name
// datasets and hosts.
func RedactError(e *tarnv1.ReplicaError) *tarnv1.ReplicaError {
	if e == nil {
		return nil
	}
	return &tarnv1.ReplicaError{Code: e.GetCode(), Message: reconcile.Sentence(e), Since: e.GetSince(), Retrying: e.GetRetrying()}
}
