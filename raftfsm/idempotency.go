package raftfsm

import (
	"maps"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
)

// Creation is idempotent by the id that the caller chose. A retry with the same content returns the
// existing record; other content under that id is a collision. Fields that the request leaves empty
// match any value. The API applies these comparisons before it plans a request, and Apply repeats them
// for the command.

// SameShare reports whether asked repeats the request that created old. from is the dataset to adopt,
// if any. Type and network may be given by name.
func (v *View) SameShare(old, asked *tarnv1.Share, from string) bool {
	n, _ := v.ShareNetwork(old.GetShareNetworkId())
	inNetwork := slices.Contains([]string{"", n.GetId(), n.GetName()}, asked.GetShareNetworkId())
	return sameShare(old, asked) && inNetwork && v.sameManaged(old.GetId(), from)
}

// sameShare compares the content of two shares. It ignores placement, which a retry may have computed
// differently.
func sameShare(old, asked *tarnv1.Share) bool {
	for _, key := range asked.GetOwnSpecKeys() {
		if old.GetExtraSpecs()[key] != asked.GetExtraSpecs()[key] {
			return false
		}
	}
	return old.GetProjectId() == asked.GetProjectId() && old.GetName() == asked.GetName() && old.GetDescription() == asked.GetDescription() &&
		(asked.GetSizeGib() == 0 || old.GetSizeGib() == asked.GetSizeGib()) && ofType(old, asked.GetShareTypeId()) &&
		old.GetOrigin().GetShareId() == asked.GetOrigin().GetShareId() &&
		old.GetSnapshotId() == asked.GetSnapshotId() && old.GetIsPublic() == asked.GetIsPublic() && maps.Equal(old.GetMetadata(), asked.GetMetadata())
}

func ofType(s *tarnv1.Share, ref string) bool {
	return ref == "" || ref == s.GetShareTypeId() || ref == s.GetShareTypeName()
}

// SameReplica reports whether asked repeats the request that created old.
func SameReplica(old, asked *tarnv1.Replica) bool {
	return old.GetShareId() == asked.GetShareId() && old.GetManagedFrom() == asked.GetManagedFrom() &&
		(asked.GetAvailabilityZone() == "" || old.GetAvailabilityZone() == asked.GetAvailabilityZone()) &&
		(asked.GetKeep() == "" || old.GetKeep() == asked.GetKeep()) && old.GetNoHistory() == asked.GetNoHistory() &&
		maps.Equal(old.GetMetadata(), asked.GetMetadata())
}

// SameSnapshot reports whether asked repeats the request that created old.
func SameSnapshot(old, asked *tarnv1.Snapshot) bool {
	return old.GetShareId() == asked.GetShareId() && old.GetName() == asked.GetName() && old.GetDescription() == asked.GetDescription() &&
		old.GetFromHistory() == asked.GetFromHistory() &&
		(asked.GetManagedFrom() == "" || old.GetManagedFrom() == asked.GetManagedFrom()) && maps.Equal(old.GetMetadata(), asked.GetMetadata())
}

// SameRule reports whether asked repeats the request that created old. It ignores the access level if
// that has been changed since.
func SameRule(old, asked *tarnv1.AccessRule) bool {
	return !old.GetDenied() && old.GetShareId() == asked.GetShareId() && old.GetAccessType() == asked.GetAccessType() &&
		old.GetAccessTo() == asked.GetAccessTo() && (old.GetLevelChanged() || old.GetAccessLevel() == asked.GetAccessLevel()) &&
		maps.Equal(old.GetMetadata(), asked.GetMetadata())
}

// sameByVersion returns the comparison for repeated creations at the cluster's command version:
// released below Version7, otherwise now.
func sameByVersion[R any](s *state, now, released func(old, asked R) bool) func(old, asked R) bool {
	if s.minVersion < Version7 {
		return released
	}
	return now
}

func sameShare6(old, asked *tarnv1.Share) bool {
	return sameShare(old, asked) && old.GetUserId() == asked.GetUserId() && old.GetShareProto() == asked.GetShareProto() &&
		old.GetShareTypeId() == asked.GetShareTypeId()
}

func sameReplica6(old, asked *tarnv1.Replica) bool {
	return old.GetShareId() == asked.GetShareId() && old.GetManagedFrom() == asked.GetManagedFrom()
}

func sameSnapshot6(old, asked *tarnv1.Snapshot) bool {
	return old.GetShareId() == asked.GetShareId() && old.GetName() == asked.GetName() && old.GetDescription() == asked.GetDescription() &&
		old.GetManagedFrom() == asked.GetManagedFrom()
}

func sameRule6(old, asked *tarnv1.AccessRule) bool {
	return old.GetShareId() == asked.GetShareId() && old.GetAccessType() == asked.GetAccessType() &&
		old.GetAccessTo() == asked.GetAccessTo() && old.GetAccessLevel() == asked.GetAccessLevel() &&
		maps.Equal(old.GetMetadata(), asked.GetMetadata())
}
