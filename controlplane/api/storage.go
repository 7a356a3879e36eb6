package api

import (
	"tarn/controlplane/gate"
	"tarn/controlplane/workflow"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A host whose storage does not answer may register without some capabilities, for which the state machine would ask
// for an upgrade. The checks in this file come first, and name the storage.

// checkRevertStorage refuses to revert a share whose active replica's storage does not answer.
func checkRevertStorage(v *raftfsm.View, who gate.Caller, share *tarnv1.Share) error {
	owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
	host, _ := v.Host(owner.GetHostId())
	err := workflow.CheckStorage(host)
	if err != nil && !who.IsOperator() {
		return gate.Refused(cause.Failed, "id", "the storage of the share's host does not answer; ask the operator")
	}
	return err
}

// checkInstantStorage refuses to give a group tarn:one_instant while the storage of a replica at home does not answer.
func checkInstantStorage(v *raftfsm.View, share *tarnv1.Share, specs map[string]string) error {
	turnsOn := extraspec.OneInstant(specs) && !extraspec.OneInstant(share.GetExtraSpecs())
	if !turnsOn || share.GetTree() == nil {
		return nil
	}
	for _, r := range v.ReplicasOfShare(share.GetId()) {
		host, _ := v.Host(r.GetHostId())
		if err := workflow.CheckStorage(host); err != nil && !host.GetOffsite() {
			return err
		}
	}
	return nil
}
