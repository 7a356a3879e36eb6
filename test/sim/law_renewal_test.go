package sim

import (
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/assignment"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkShortRenewals demands that a short renewal with a revision from before grants what a full one does now. An owner
// that hears its assignments stops by itself, so the mounts would seldom show a fault.
func (o *oracle) checkShortRenewals(before *raftfsm.View) {
	for s := range before.Shares() {
		owner, _ := before.Replica(s.GetFencing().GetOwnerReplicaId())
		host, asked := owner.GetHostId(), []*tarnv1.LeaseShare{{ShareId: s.GetId(), ReplicaId: owner.GetId(), Epoch: s.GetFencing().GetEpoch()}}
		had, _ := assignment.Entitled(before, host, asked)
		if len(had) == 0 || !assignment.Unchanged(o.log, host, assignment.Revision(before, host, had)) {
			continue
		}
		if has, _ := assignment.Entitled(o.log, host, asked); len(has) == 0 || !proto.Equal(had[0], has[0]) {
			o.w.broken(oneWriter, "a short renewal would grant %v, and a full one %v", had, has)
		}
	}
}
