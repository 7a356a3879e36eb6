package reconcile

import (
	"fmt"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Planned promotions need the owner: it stops and sends its last changes. When nothing
// comes from its host, they are refused or taken back, and the same words say what works.

// Refusal says why a planned promotion of the replica cannot end, and what can be done. Only
// operators see the name of the host.
func (f Forecast) Refusal(replicaID string, operator bool) string {
	who, then := "the host that holds the share", "an operator can take over by force, "
	if operator {
		who, then = "host "+f.Host.GetName()+", which holds the share,", "force takes over "
	}
	silence := fmt.Sprintf("%s has not been heard of for %s; ", who, f.SilentFor.Truncate(time.Second))
	if f.PoolLost {
		silence = fmt.Sprintf("%s lost the share's pool %s ago; ", who, f.SilentFor.Truncate(time.Second))
	}
	if f.Obstacle != "" {
		return silence + "this replica could not take over by force either: " + f.Obstacle
	}
	command := "tarn replica promote " + replicaID + " --force --reason WHY"
	switch f.Missing {
	case tarnv1.MissingProof_MISSING_PROOF_ATTESTATION:
		then += "when somebody has made sure that it is off"
		command += " --attest-host-is-down"
	case tarnv1.MissingProof_MISSING_PROOF_STONITH:
		then += "when the configured command has switched it off"
	default:
		then += "in at most " + roundUp(f.TakeoverIn, time.Second).String()
	}
	return silence + then + ", and loses " + f.losing() + ": " + command
}

// losing says what a forced promotion would lose.
func (f Forecast) losing() string {
	if f.Loss == nil {
		return "what the replica does not have, which is not known"
	}
	text := "at most the last " + roundUp(f.BeforeSilence(), 100*time.Millisecond).String() + " before that and what was written since"
	if f.Loss.GetLastContact() == nil && f.Loss.GetKeptCreatedAt() != nil { // this leader does not know when it fell silent
		text = "what was written after " + f.Loss.GetKeptCreatedAt().AsTime().Format(time.RFC3339)
	}
	switch n := len(f.Loss.GetLostSnapshots()); n {
	case 0:
		return text
	case 1:
		return text + ", and 1 snapshot"
	default:
		return fmt.Sprintf("%s, and %d snapshots", text, n)
	}
}

// roundUp rounds for "at most".
func roundUp(d, unit time.Duration) time.Duration { return (d + unit - 1).Truncate(unit) }

// abandoned takes a planned promotion back whose owner is gone before it stopped.
func (r *round) abandoned(s *shareFacts, op, targetID string) {
	target, _ := r.view.Replica(targetID)
	r.revoke(s, op, targetID, r.foresee(s, target).Refusal(targetID, false)+".")
}

// ownerSilent reports that nothing comes from the host of the share's owner, or that its pool is lost.
func (r *round) ownerSilent(s *shareFacts) bool {
	owner, ok := r.view.Replica(s.owner())
	if !ok {
		return false
	}
	_, silent := r.quiet(owner.GetHostId())
	return silent || r.ownerPoolLost(s)
}

// ownerDown reports that the owner's host has been silent for so long that it counts as down. A
// promotion that refuses writes already is not given up for one late report.
func (r *round) ownerDown(s *shareFacts) bool {
	owner, ok := r.view.Replica(s.owner())
	return ok && r.obs.Missed(owner.GetHostId()) || r.ownerPoolStaysLost(s)
}
