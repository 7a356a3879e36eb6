package problem

import (
	"maps"
	"slices"
	"strings"
	"time"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// longestMaintenance is the absence after which a host has its ordinary problems again, since it may be forgotten.
const longestMaintenance = 24 * time.Hour

// inMaintenance reports whether a host is evacuated, or is disabled and serves no share.
func inMaintenance(v *raftfsm.View, h *tarnv1.Host) bool {
	if h.GetOffsite() || time.Since(h.GetUpdatedAt().AsTime()) > longestMaintenance {
		return false
	}
	return h.GetEvacuated() || h.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_DISABLED && !serves(v, h)
}

// serves reports whether a host has the active replica of a share that is neither a backup nor writable.
func serves(v *raftfsm.View, h *tarnv1.Host) bool {
	for r := range v.ReplicasOnHost(h.GetId()) {
		if s, _ := v.Share(r.GetShareId()); s.GetFencing().GetOwnerReplicaId() == r.GetId() && !raftfsm.IsBackup(s) && !raftfsm.Mirrored(s) {
			return true
		}
	}
	return false
}

// RestingPeer returns the other of two servers if it is away for maintenance, and this one serves all shares.
func RestingPeer(v *raftfsm.View, node *tarnv1.ControlNode) *tarnv1.Host {
	other := node.GetOther()
	if h, ok := v.HostByName(other.GetName()); ok && other.GetSilent() && other.GetSaidOffAt() == nil && inMaintenance(v, h) && !serves(v, h) {
		return h
	}
	return nil
}

// checkMaintenance adds one warning for all hosts that are away for maintenance.
func (t *tally) checkMaintenance() {
	var names []string
	peer := RestingPeer(t.View, t.out.GetNode())
	t.resting = map[string]*tarnv1.Host{}
	for h := range t.View.Hosts() {
		if h == peer || t.isDown(h) && inMaintenance(t.View, h) {
			why := "evacuated"
			if !h.GetEvacuated() {
				why = strings.TrimSuffix("disabled: "+h.GetDisabledReason(), ": ")
			}
			t.resting[h.GetId()], names = h, append(names, h.GetName()+" ("+why+")")
		}
	}
	if len(names) == 0 {
		return
	}
	effect := "The copies there fall behind, and cannot take over"
	if peer != nil {
		effect = "This server goes on serving, and changes wait for the other"
	}
	slices.Sort(names)
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_MAINTENANCE, about: t.aboutCluster(), command: "tarn runbook maintenance"}
	t.addProblem(f, "maintenance keeps %s away: %s. %s. See `%s`.", display.Plural(len(names), "host"), display.Some(names), effect, f.command)
}

// followsFromMaintenance reports whether that warning stands for a problem.
func (t *tally) followsFromMaintenance(f finding) bool {
	if len(t.resting) == 0 {
		return false
	}
	rests := func(r *tarnv1.Replica) bool { return t.resting[r.GetHostId()] != nil }
	switch id := f.about.GetId(); f.kind {
	case tarnv1.ProblemKind_PROBLEM_KIND_RPO_MISSED:
		r, _ := t.View.Replica(id)
		return rests(r)
	case tarnv1.ProblemKind_PROBLEM_KIND_UNPROTECTED, tarnv1.ProblemKind_PROBLEM_KIND_FAILOVER_UNREADY:
		return slices.ContainsFunc(t.View.ReplicasOfShare(id), rests)
	case tarnv1.ProblemKind_PROBLEM_KIND_HOST_REFUSED: // after its boot, until its last lease has ended
		return t.resting[id] != nil && t.heard().Arriving(id, t.Policy.Wait(t.View))
	}
	return slices.ContainsFunc(slices.Collect(maps.Values(t.resting)), f.isAbout)
}
