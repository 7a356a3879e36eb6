package cli

import (
	"cmp"
	"fmt"
	"slices"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// writerText describes which replica may write a share now, and whether it is serving writes.
func writerText(s *tarnv1.Share) string {
	f, right := s.GetFencing(), s.GetFencing().GetRight()
	switch {
	case f == nil:
		return ""
	case f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING:
		return "nobody, until the promotion ends"
	case right == nil: // the response does not include the write right
		return ownerText(f)
	}
	text := ownerText(f)
	if isUnsettled(f) {
		text = "nobody, after a restore; by the restored state " + text
		if waits := right.GetWaitingFor(); waits != "" {
			text += "\nwaits for " + waits
		}
		return text
	}
	return text + writeStateText(right)
}

// ownerText names a share's owner, with its zone if the response has it.
func ownerText(f *tarnv1.Fencing) string {
	text := "replica " + cmp.Or(f.GetRight().GetReplicaId(), f.GetOwnerReplicaId())
	if zone := f.GetRight().GetAvailabilityZone(); zone != "" {
		text += " (zone " + zone + ")"
	}
	return text
}

// isUnsettled reports whether a share's owner is in doubt after a restore of the control plane: a host
// has newer data, has an unknown replica, or has not reported yet.
func isUnsettled(f *tarnv1.Fencing) bool {
	open := func(u *tarnv1.UnknownReplica) bool { return u.GetDismissedBy() == "" }
	return f.GetNewerEpoch() != 0 || len(f.GetUnheardReplicaIds()) > 0 || slices.ContainsFunc(f.GetUnknownReplicas(), open)
}

func writeStateText(right *tarnv1.WriteRight) string {
	switch right.GetState() {
	case tarnv1.WriteState_WRITE_STATE_SERVING:
		return ", and takes writes"
	case tarnv1.WriteState_WRITE_STATE_LEASED:
		return ", but does not say that it takes writes"
	case tarnv1.WriteState_WRITE_STATE_EXPIRED:
		return ", but holds no lease: nobody can write"
	}
	return ""
}

// proofText describes the fencing proof on which the current owner was promoted.
func proofText(s *tarnv1.Share) string {
	f := s.GetFencing()
	if f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING && f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED {
		return "none yet that the former active replica has stopped"
	}
	if f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED {
		return "" // the active replica has not changed
	}
	text := display.Words(enumText(f.GetProof()))
	if since := f.GetRight().GetSince(); since != nil {
		text += ", active since " + stampText(since)
	}
	if f.GetProofDetail() != "" {
		text += "\n" + f.GetProofDetail()
	}
	return text
}

func promotionText(s *tarnv1.Share) string {
	f := s.GetFencing()
	if p := f.GetPreparing(); p != nil && !p.GetCancelled() {
		text := fmt.Sprintf("planned to %s, prepared since %s", p.GetTargetReplicaId(), stampText(p.GetSince()))
		if waits := f.GetRight().GetWaitingFor(); waits != "" {
			text += "\nwaits for " + waits
		}
		return text
	}
	if f.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_FENCING {
		return ""
	}
	kind := enumText(f.GetMode())
	if f.GetAutomatic() {
		kind = "automatic"
	}
	text := fmt.Sprintf("%s to %s since %s", kind, f.GetTargetReplicaId(), stampText(f.GetStartedAt()))
	if waits := f.GetRight().GetWaitingFor(); waits != "" {
		text += "\nwaits for " + waits
	}
	return text
}
