package raftfsm

import (
	"maps"
	"slices"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// mapsAnonymous reports whether a host obeys tarn:anonuid and tarn:anongid. An off-site host has no clients.
func mapsAnonymous(h *tarnv1.Host) bool {
	return h.GetOffsite() || h.GetCapabilities()[extraspec.AnonUIDKey] == "true"
}

// checkAnonymousChange refuses an anonymous user that one of the share's hosts would ignore.
func (tx *txn) checkAnonymousChange(old, next *tarnv1.Share) *Error {
	if !specsDiffer(old, next, extraspec.AnonUIDKey, extraspec.AnonGIDKey) || !extraspec.HasAnonymous(next.GetExtraSpecs()) {
		return nil
	}
	for r := range tx.s.replicasOf(old.GetId()) {
		if h, _ := tx.s.Host(r.GetHostId()); !mapsAnonymous(h) {
			return refuseFor(cause.NeedsUpgrade, "extra_specs."+extraspec.AnonUIDKey,
				"the agent of host %s cannot choose the anonymous user yet; upgrade it", h.GetName())
		}
	}
	return nil
}

func isMemberKey(key string) bool { return slices.Contains(extraspec.MemberKeys(), key) }

// changesOnlyOwnKeys reports whether a command leaves a member's specs to its group, apart from extraspec.MemberKeys.
func (s *state) changesOnlyOwnKeys(member *tarnv1.Share, c *raftv1.SetShareSpecs) bool {
	others := func(share *tarnv1.Share) map[string]string {
		specs := maps.Clone(share.GetExtraSpecs())
		maps.DeleteFunc(specs, func(key, _ string) bool { return isMemberKey(key) })
		return specs
	}
	ownsOthers := slices.ContainsFunc(c.GetPromise().GetOwnSpecKeys(), func(key string) bool { return !isMemberKey(key) })
	return s.minVersion >= Version14 && IsMember(member) && !ownsOthers && maps.Equal(others(member), others(c.GetPromise()))
}
