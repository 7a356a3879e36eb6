package assignment

import (
	"slices"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// fillMirror adds the members of a writable share, with their addresses, to the assignment of r.
func (f *facts) fillMirror(a *tarnv1.Assignment, r *tarnv1.Replica) {
	a.Mirror, a.Suspended = proto.CloneOf(f.share.GetMirror()), raftfsm.Unsettled(f.share)
	for _, slot := range a.GetMirror().GetSlots() {
		at := f.source(slot.GetReplicaId())
		slot.HostId, slot.Address = at.GetHostId(), at.GetAddress()
	}
	a.Lineage, a.ProtectedGuids, a.KeepUnsent = nil, nil, false
	a.SetAside = a.GetRole() == tarnv1.Role_ROLE_DELETING && (r.GetReplaced() || r.GetForceDelete())
}

// ownSnapshots adapts the wanted snapshots of a writable share to one brick. Each brick has GUIDs of
// its own, and takes a snapshot only while the mirror names it.
func (f *facts) ownSnapshots(r *tarnv1.Replica, wanted []*tarnv1.WantedSnapshot) []*tarnv1.WantedSnapshot {
	return slices.DeleteFunc(wanted, func(w *tarnv1.WantedSnapshot) bool {
		i := f.instance(r.GetId(), w.GetSnapshotId())
		w.Guid = i.GetGuid()
		return w.GetGuid() == 0 && (i.GetStatus() != tarnv1.Status_STATUS_CREATING || f.share.GetMirror().GetSnapshotId() != w.GetSnapshotId())
	})
}

// hasAddress reports whether the active replica r is the one that serves the share's service address.
func hasAddress(share *tarnv1.Share, r *tarnv1.Replica) bool {
	return share.GetFencing().GetOwnerReplicaId() == r.GetId() && !share.GetMirror().GetOwnerLeaving()
}
