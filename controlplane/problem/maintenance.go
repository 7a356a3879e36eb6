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
func (t *tally) inMaintenance(h *tarnv1.Host) bool {
	if h.GetOffsite() || t.now.Sub(h.GetUpdatedAt().AsTime()) > longestMaintenance {
		return false
	}
	return h.GetEvacuated() || h.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_DISABLED && !t.serves(h)
}

// serves reports whether a host has the active replica of a share that is neither a backup nor writable.
func (t *tally) serves(h *tarnv1.Host) bool {
	for r := range t.View.ReplicasOnHost(h.GetId()) {
		if s, _ := t.View.Share(r.GetShareId()); s.GetFencing().GetOwnerReplicaId() == r.GetId() && !raftfsm.IsBackup(s) && !raftfsm.Mirrored(s) {
			return true
		}
	}
	return false
}

// restingPeer returns the other of two servers if it is away for maintenance, and this one serves all shares.
func (t *tally) restingPeer() *tarnv1.Host {
	other := t.out.GetNode().GetOther()
	if h, ok := t.View.HostByName(other.GetName()); ok && other.GetSilent() && other.GetSaidOffAt() == nil && !t.Unsure && t.inMaintenance(h) && !t.serves(h) {
		return h
	}
	return nil
}

// checkMaintenance adds one warning for all hosts that are away for maintenance.
func (t *tally) checkMaintenance() {
	var names []string
	peer := t.restingPeer()
	t.resting = map[string]*tarnv1.Host{}
	for h := range t.View.Hosts() {
		if h == peer || t.isDown(h) && t.inMaintenance(h) {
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
