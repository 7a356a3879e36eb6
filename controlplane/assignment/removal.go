package assignment

import (
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// removals returns the assignments that order a host to destroy or give back the data of replicas that are no
// longer in the state. It never includes a replica that is in the state.
func removals(view *raftfsm.View, hostID string) []*tarnv1.Assignment {
	var out []*tarnv1.Assignment
	for o := range view.RemovalsOn(hostID) {
		if _, exists := view.Replica(o.GetReplicaId()); exists {
			continue
		}
		share, _ := view.Share(o.GetShareId())
		a := &tarnv1.Assignment{
			ReplicaId: o.GetReplicaId(), ShareId: o.GetShareId(), Pool: o.GetPool(), Role: tarnv1.Role_ROLE_DELETING, Dataset: o.GetDataset(),
			Epoch: o.GetEpoch(), Established: true, KeepUnsent: o.GetKeepUnsent(), SetAside: o.GetKeepUnsent() && raftfsm.Mirrored(share),
		}
		if o.GetKeepUnsent() && !raftfsm.Mirrored(share) {
			a.Lineage = share.GetFencing().GetLineage()
		}
		if o.GetGiveBack() {
			a.Role, a.KeepUnsent, a.StaysUnexported = tarnv1.Role_ROLE_RELEASING, false, true
			a.Keep = extraspec.Keep(nil, &tarnv1.Replica{Keep: extraspec.KeepAll}) // its policy went with the share
		}
		if o.GetSource() {
			a.Backup = tarnv1.BackupPart_BACKUP_PART_SOURCE
		}
		out = append(out, a)
	}
	return out
}
