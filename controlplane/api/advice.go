package api

import (
	"errors"

	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/controlplane/problem"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/workflow"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// adviser implements problem.Actions with the checks of the methods that the commands call.
type adviser struct {
	*core
	view  *raftfsm.View
	heard func() *observe.Snapshot
}

// anOperator makes the checks, since a reader also gets advice that needs an operator.
var anOperator = gate.Caller{Grant: gate.Operator}

func (c *core) adviser(v *raftfsm.View) adviser {
	// A placer of its own keeps a survey from delaying placements.
	return adviser{&core{Config: c.Config, placer: newPlacer(c.State, c.Soft)}, v, c.lazyReports()}
}

// CreateReplica implements problem.Actions.
func (a adviser) CreateReplica(s *tarnv1.Share) error {
	return a.checkReplica(a.view, anOperator, &tarnv1.CreateReplicaRequest{ShareId: s.GetId()})
}

// Mend implements problem.Actions.
func (a adviser) Mend(r *tarnv1.Replica) error {
	_, _, err := (&replicas{core: a.core}).planMend(a.view, r)
	return err
}

// Force implements problem.Actions.
func (a adviser) Force(replicaID string) error {
	target, _ := a.view.Replica(replicaID)
	if obstacle := reconcile.Foresee(a.Policy, a.view, a.heard(), target).Obstacle; obstacle != "" { // as in the preview
		return errors.New(obstacle)
	}
	req := &tarnv1.PromoteReplicaRequest{Id: replicaID, Force: true, Consent: &tarnv1.Consent{Reason: "advice"}}
	return (&replicas{core: a.core}).tryPromotion(a.view, anOperator, req)
}

// FailOver implements problem.Actions.
func (a adviser) FailOver(req *tarnv1.PreviewFailoverRequest) (out problem.Failover) {
	plan, err := a.previewFailover(a.view, a.heard(), req)
	out.NeedsAttestation = workflow.CheckStopped(plan, false) != nil
	out.Accepted = err == nil && plan.GetSilent() && workflow.CheckStopped(plan, true) == nil
	for _, s := range plan.GetShares() {
		if s.GetObstacle() == "" {
			out.Going++
		} else if out.Staying++; out.Obstacle == "" {
			out.Obstacle = s.GetObstacle()
		}
	}
	return out
}

// Answers implements problem.Actions.
func (adviser) Answers(node *tarnv1.ControlNode, server string) bool {
	return workflow.AnsweringServer(node, []string{server}) != ""
}
