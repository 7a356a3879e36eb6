package reconcile

import (
	"fmt"
	"time"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// A planned promotion needs the owner, which stops and sends its last changes. When the owner's host
// is silent, the promotion is refused or cancelled. Both cases use the text of Refusal.

// lossTexts say what has happened to a lost owner's host, and for how long.
var lossTexts = map[Fault]string{
	HostSilent:  "has not been heard of for %s",
	PoolLost:    "lost the share's pool %s ago",
	DatasetLost: "lost the share's dataset %s ago",
}

// Refusal returns why a planned promotion of the replica cannot complete, and the forced alternative.
// Only operators see the name of the host.
func (f Forecast) Refusal(replicaID string, operator bool) string {
	who, then := "the host that holds the share", "an operator can take over by force, "
	if operator {
		who, then = "host "+f.Host.GetName()+", which holds the share,", "force takes over "
	}
	silence := who + " " + fmt.Sprintf(lossTexts[max(f.Fault, HostSilent)], f.SilentFor.Truncate(time.Second)) + "; "
	if f.Obstacle != "" {
		return silence + "this replica could not take over by force either: " + f.Obstacle
	}
	command := "tarn promote " + replicaID + " --force --reason WHY"
	switch f.Missing {
	case tarnv1.MissingProof_MISSING_PROOF_ATTESTATION:
		then += "when somebody has made sure that it is off"
		command += " --attest-host-is-down"
	case tarnv1.MissingProof_MISSING_PROOF_STONITH:
		then += "when the configured command has switched it off"
	default:
		then += "in at most " + roundUp(f.TakeoverIn, time.Second).String()
	}
	return silence + then + ", and loses " + f.describeLoss() + display.MembersApart(f.Loss) + ": " + command
}

// describeLoss returns, in words, the data that a forced promotion would lose.
func (f Forecast) describeLoss() string {
	if f.Loss == nil {
		return "what the replica does not have, which is not known"
	}
	if f.Loss.GetAfterCleanStop() {
		return display.NoKnownLoss
	}
	text := "at most the last " + roundUp(f.BeforeSilence(), 100*time.Millisecond).String() + " before that and what was written since"
	if f.Loss.GetLastContact() == nil && f.Loss.GetKeptCreatedAt() != nil { // this leader does not know when the host fell silent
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

// roundUp rounds d up to a multiple of unit, for upper bounds in messages.
func roundUp(d, unit time.Duration) time.Duration { return (d + unit - 1).Truncate(unit) }

// cancelOwnerGone cancels a planned promotion whose owner was lost before it stopped.
func (r *round) cancelOwnerGone(s *shareFacts, op, targetID string) {
	target, _ := r.view.Replica(targetID)
	r.cancelWithMessage(s, op, targetID, r.foresee(s, target).Refusal(targetID, false)+".")
}

// ownerDown reports whether the owner has been silent, or its pool lost, for long enough to count as
// down. A promotion that already blocks writes is not cancelled for one late report.
func (r *round) ownerDown(s *shareFacts) bool {
	owner, ok := s.ownerReplica()
	return ok && r.obs.Missed(owner.GetHostId()) || r.ownerPoolStaysLost(s)
}
