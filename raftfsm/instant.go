package raftfsm

import (
	"cmp"
	"slices"
	"strings"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	"tarn/internal/release"
	tarnv1 "tarn/proto/tarn/v1"
)

// OneInstant reports whether a share belongs to a group that fails over to one instant. That is the default, unless it
// would cost a snapshot of each member in each round.
func (s *state) OneInstant(share *tarnv1.Share) bool {
	specs := share.GetExtraSpecs()
	switch {
	case share.GetGroupId() == "" || !extraspec.AllowsInstants(specs):
		return false
	case s.minVersion < Version15:
		return extraspec.OneInstant(specs)
	}
	return !wantsNewest(share) && (extraspec.OneInstant(specs) || !s.NeedsWholeRounds(share))
}

// wantsNewest reports whether the present promotion of a share goes on from the newest state of each member.
func wantsNewest(s *tarnv1.Share) bool {
	return preparedPromotion(s).GetConsent().GetNewest() || isFencing(s) && s.GetFencing().GetConsent().GetNewest()
}

// NeedsWholeRounds reports whether a host at home of a share's group knows only instants with a snapshot of each member.
func (s *state) NeedsWholeRounds(share *tarnv1.Share) bool {
	for r := range s.replicasOf(share.GetGroupId()) {
		if h, _ := s.Host(r.GetHostId()); !h.GetOffsite() && release.Of(h) < release.IdleInstants {
			return true
		}
	}
	return false
}

// keepsInstants reports whether a host can have a replica of such a group. An off-site copy never takes over.
func keepsInstants(h *tarnv1.Host) bool {
	return h.GetOffsite() || h.GetCapabilities()[extraspec.OneInstantKey] == "true"
}

// checkInstantChange refuses a change of tarn:one_instant that the share's hosts could not follow.
func (tx *txn) checkInstantChange(old, next *tarnv1.Share) *Error {
	const field = "extra_specs." + extraspec.OneInstantKey
	wanted := extraspec.OneInstant(next.GetExtraSpecs())
	same := wanted == extraspec.OneInstant(old.GetExtraSpecs())
	switch {
	case same && tx.s.OneInstant(old) == tx.s.OneInstant(next):
		return nil
	case promoting(old):
		return refuseFor(cause.PromotionRunning, field, "a promotion of the share is running; wait or cancel it first")
	case wanted && old.GetTree() == nil:
		return refuseFor(cause.Unsupported, field, "is for the share at the top of a group; a single dataset is always of one instant")
	}
	for r := range tx.s.replicasOf(old.GetId()) {
		if h, _ := tx.s.Host(r.GetHostId()); wanted && !keepsInstants(h) {
			return refuseInstant(field, h)
		}
	}
	return nil
}

func refuseInstant(field string, h *tarnv1.Host) *Error {
	return refuseFor(cause.NeedsUpgrade, field, "the agent of host %s cannot keep a tree at one instant yet; upgrade it", h.GetName())
}

// nameInTree returns the name that a dataset has in the tree beside r, a replica of the member m. It is "" outside of that.
func (tx *txn) nameInTree(m *tarnv1.Share, r *tarnv1.Replica, dataset string) string {
	group, _ := tx.s.Share(m.GetGroupId())
	if name, inside := strings.CutPrefix(dataset, TreeRoot(tx.s.Beside(group, r))+"/"); inside {
		return name
	}
	return ""
}

// lastStay returns the last stay of a member under a name, or nil.
func lastStay(m *tarnv1.Share, name string) *tarnv1.MemberStay {
	for _, stay := range slices.Backward(m.GetStays()) {
		if stay.GetName() == name {
			return stay
		}
	}
	return nil
}

// notePath records the present path in next, the changed record of a member whose owner has left the name dataset.
func (tx *txn) notePath(next *tarnv1.Share, owner *tarnv1.Replica, dataset string) {
	if tx.s.minVersion < Version14 || !tx.s.OneInstant(next) || !IsMember(next) {
		return
	}
	next.Stays = Stays(next)
	if stay := lastStay(next, tx.nameInTree(next, owner, dataset)); stay != nil {
		stay.Path = next.GetPath()
	}
}

// takeNameOfInstant gives a member that moves by force the name that its copy still has, and the path of that time.
// It cannot wait for a survey, because the names decide which members a revert pauses.
func (tx *txn) takeNameOfInstant(m *tarnv1.Share) {
	if tx.s.minVersion < Version14 || !tx.s.OneInstant(m) || m.GetFencing().GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_FORCED {
		return
	}
	owner, _ := tx.owner(m)
	target, _ := tx.s.Replica(m.GetFencing().GetTargetReplicaId())
	name := tx.nameInTree(m, target, target.GetDataset())
	if name == "" || name == m.GetMemberName() && name == tx.nameInTree(m, owner, owner.GetDataset()) {
		return
	}
	group, _ := tx.s.Share(m.GetGroupId())
	next := changeShare(m)
	if m.GetPath() != "" {
		next.Path = cmp.Or(lastStay(m, name).GetPath(), m.GetPath())
	}
	tx.renameMember(next, group, name)
	tx.saveShare(m, next)
}
