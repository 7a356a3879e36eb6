package raftfsm

import (
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// OneInstant reports whether a share belongs to a group that fails over to one instant.
func OneInstant(s *tarnv1.Share) bool {
	return s.GetGroupId() != "" && extraspec.OneInstant(s.GetExtraSpecs())
}

// KeepsInstants reports whether a host can have a replica of such a group. An off-site copy never takes over.
func KeepsInstants(h *tarnv1.Host) bool {
	return h.GetOffsite() || h.GetCapabilities()[extraspec.OneInstantKey] == "true"
}

// setsSpec reports whether a command gives a share or a share type an extra spec.
func setsSpec(cmd *raftv1.Command, key string) bool {
	return cmd.GetCreateShare().GetShare().GetExtraSpecs()[key] != "" || cmd.GetSetShareSpecs().GetPromise().GetExtraSpecs()[key] != "" ||
		cmd.GetPutShareType().GetShareType().GetExtraSpecs()[key] != ""
}

// checkInstantChange refuses a change of tarn:one_instant that the share's hosts could not follow.
func (tx *txn) checkInstantChange(old, next *tarnv1.Share) *Error {
	const field = "extra_specs." + extraspec.OneInstantKey
	wanted := extraspec.OneInstant(next.GetExtraSpecs())
	switch {
	case wanted == extraspec.OneInstant(old.GetExtraSpecs()):
		return nil
	case promoting(old):
		return refuseFor(cause.PromotionRunning, field, "a promotion of the share is running; wait or cancel it first")
	case wanted && old.GetTree() == nil:
		return refuseFor(cause.Unsupported, field, "is for the share at the top of a group; a single dataset is always of one instant")
	}
	for r := range tx.s.replicasOf(old.GetId()) {
		if h, _ := tx.s.Host(r.GetHostId()); wanted && !KeepsInstants(h) {
			return refuseInstant(field, h)
		}
	}
	return nil
}

func refuseInstant(field string, h *tarnv1.Host) *Error {
	return refuseFor(cause.NeedsUpgrade, field, "the agent of host %s cannot keep a tree at one instant yet; upgrade it", h.GetName())
}
