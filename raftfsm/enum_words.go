package raftfsm

import (
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// These functions spell enum values as Manila does, for use in refusals.

func statusWord(s tarnv1.Status) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "STATUS_"))
}

func stateWord(s tarnv1.ReplicaState) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "REPLICA_STATE_"))
}

func adminStateWord(s tarnv1.HostAdminState) string {
	switch s {
	case tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED:
		return "enabled"
	case tarnv1.HostAdminState_HOST_ADMIN_STATE_DISABLED:
		return "disabled"
	case tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING:
		return "draining"
	}
	return "unspecified"
}
