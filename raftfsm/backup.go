package raftfsm

import (
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// A backup is a share or a group whose owner, the source, was adopted in place and never moves. A recovery makes another
// backup without a source, which ends as soon as its datasets have arrived.

// IsBackup reports whether a share is a backup, or a member of one. s may be nil.
func IsBackup(s *tarnv1.Share) bool { return extraspec.IsBackup(s.GetExtraSpecs()) }

// IsSource reports whether r is the source of the backup s.
func IsSource(s *tarnv1.Share, r *tarnv1.Replica) bool {
	return IsBackup(s) && s.GetFencing().GetOwnerReplicaId() == r.GetId() && r.GetManagedFrom() != ""
}

// HasSource reports whether a share is a backup, and none that a recovery makes.
func (s *state) HasSource(share *tarnv1.Share) bool {
	owner, _ := s.Replica(share.GetFencing().GetOwnerReplicaId())
	return IsSource(share, owner)
}

// keepsBackups reports whether a host's agent knows backups. An older one would fence a source, and mount a copy.
func keepsBackups(h *tarnv1.Host) bool { return h.GetCapabilities()[extraspec.BackupKey] == "true" }

// checkBackupHost refuses a replica of a backup on a host that cannot keep one.
func checkBackupHost(s *tarnv1.Share, h *tarnv1.Host) *Error {
	if IsBackup(s) && !keepsBackups(h) {
		return refuseFor(cause.NeedsUpgrade, "host_id", "the agent of host %s cannot keep a backup yet; upgrade it", h.GetName())
	}
	return nil
}

// checkNewBackup refuses a new backup whose first replica, r, is not a dataset that is adopted in place.
func checkNewBackup(s *tarnv1.Share, r *tarnv1.Replica, h *tarnv1.Host) *Error {
	if IsBackup(s) && (r.GetManagedFrom() == "" || !s.GetInPlace() || s.GetPath() != "") {
		return refuseFor(cause.Unsupported, "share_type", "is for backups of datasets that exist: `tarn replicate DATASET --to HOST --backup` makes one")
	}
	return checkBackupHost(s, h)
}

// NoCopyHost stands in advice for the host of a copy that the cluster does not know.
const NoCopyHost = "HOST"

// CopyHost returns the name of the host with the best copy of a share to recover it from, or NoCopyHost.
func (s *state) CopyHost(share *tarnv1.Share) string {
	name, best := NoCopyHost, 0
	for r := range s.replicasOf(share.GetId()) {
		if h, _ := s.Host(r.GetHostId()); r.GetId() != share.GetFencing().GetOwnerReplicaId() && recoveryRank(r) > best {
			name, best = h.GetName(), recoveryRank(r)
		}
	}
	return name
}

// recoveryRank is higher for a better copy. A local copy may have been lost together with its source.
func recoveryRank(r *tarnv1.Replica) int {
	switch {
	case !HasData(r):
		return 1
	case IsLocalCopy(r):
		return 2
	case MayBeAway(r):
		return 3
	}
	return 4
}
