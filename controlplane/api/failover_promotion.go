package api

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/internal/cause"
	"tarn/internal/loop"
	"tarn/internal/promotion"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// failoverReason stands for the reason that Manila's clients cannot give.
const failoverReason = "promoted while the active replica was lost"

// signPoll is how often a promotion looks for a sign of life of the active replica's host.
const signPoll = 50 * time.Millisecond

// asFailover returns the forced promotion that a request with fail_over stands for if the active replica is lost. It
// returns any other request unchanged.
func (s *replicas) asFailover(ctx context.Context, who gate.Caller, req *tarnv1.PromoteReplicaRequest) (*tarnv1.PromoteReplicaRequest, error) {
	if !req.GetFailOver() {
		return req, nil
	}
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE) // only the leader has the hosts' reports
	if err != nil {
		return nil, err
	}
	target, err := who.Replica(v, req.GetId())
	if err != nil {
		return nil, err
	}
	share, _ := v.Share(target.GetShareId())
	if target.GetId() == share.GetFencing().GetOwnerReplicaId() || raftfsm.Mirrored(share) {
		return req, nil
	}
	forecast, err := s.awaitVerdict(ctx, v, target)
	if err != nil || !isLost(forecast) { // the refusal of a planned promotion names the command
		return req, err
	}
	if err := s.checkFailover(v, who, share, target, forecast); err != nil {
		return nil, err
	}
	forced := proto.CloneOf(req)
	forced.Force, forced.QuiesceWaitTime, forced.AtOnce = true, nil, false
	forced.Consent = &tarnv1.Consent{Reason: cmp.Or(who.Reason, failoverReason)}
	for _, lost := range forecast.Loss.GetLostSnapshots() {
		forced.Consent.LostGuids = append(forced.Consent.LostGuids, lost.GetGuid())
	}
	return forced, nil
}

// isLost reports whether the active replica serves nobody as far as is known, and can be proven to have stopped.
func isLost(f reconcile.Forecast) bool {
	return f.Silent && !f.StillServes && f.Missing != tarnv1.MissingProof_MISSING_PROOF_ATTESTATION
}

// awaitVerdict returns the forecast for target once the active replica's host has given a sign of life, or is overdue.
// One that has just died is not silent yet.
func (s *replicas) awaitVerdict(ctx context.Context, v *raftfsm.View, target *tarnv1.Replica) (reconcile.Forecast, error) {
	for asked := time.Now(); ; {
		heard := s.Soft.Snapshot(time.Now(), s.Leases)
		forecast := reconcile.Foresee(s.Policy, v, heard, target)
		host := forecast.Host.GetId()
		if forecast.Silent || heard.Hosts[host] == nil || heard.LastSign(host).After(asked) {
			return forecast, nil
		}
		if err := loop.Sleep(ctx, signPoll); err != nil {
			return forecast, err
		}
	}
}

// checkFailover refuses a failover that the policy does not give to the caller. One that does more than lose the RPO of
// this share needs the right to force.
func (s *replicas) checkFailover(v *raftfsm.View, who gate.Caller, share *tarnv1.Share, target *tarnv1.Replica, f reconcile.Forecast) error {
	rules := s.Policies.Policy()
	running, _ := promotion.Running(share.GetFencing())
	switch {
	case !who.May(rules, gate.ActFailOver):
		return gate.Denied("the active replica is lost, and the policy gives %s to others", gate.ActFailOver)
	case who.Reason == "" && (rules.AsksForReason(gate.ActFailOver) || rules.AsksForReason(gate.ActForcePromote)):
		return gate.Refused(cause.NeedsConsent, "id",
			"the active replica is lost, and the policy asks for a reason: send the header Tarn-Reason, or run `tarn promote %s --force --reason WHY`", target.GetId())
	case who.May(rules, gate.ActForcePromote):
		if why := s.newJudge(v).Unprotected(share, target); why != "" { // no plan has warned of that
			return gate.Refused(cause.Failed, "id", "the active replica is lost, and replica %s does not take over: %s", target.GetId(), why)
		}
		return nil
	case rules.NeedsSecond(gate.ActForcePromote):
		return gate.Denied("the active replica is lost, and the policy asks for two people with %s", gate.ActForcePromote)
	case f.Missing == tarnv1.MissingProof_MISSING_PROOF_STONITH:
		return gate.Denied("the active replica is lost, and its host would have to be switched off; let an operator promote replica %s", target.GetId())
	case running != "":
		return gate.Refused(cause.PromotionRunning, "id", "promotion %s is running; wait or cancel it first", running)
	case !s.newJudge(v).WasInSync(share, target):
		return gate.Refused(cause.NotInSync, "replica_state",
			"the active replica is lost, and replica %s is not known to have been in_sync at the last contact; let an operator promote it", target.GetId())
	}
	return nil
}
