package reconcile

import (
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// A share with open files on its host cannot be unmounted there, and so cannot move.

// lookTime is how long a promotion waits for the owner's host to list the processes with open files.
const lookTime = 5 * time.Second

// adviceOnOpen is the advice in user messages about open files.
const adviceOnOpen = " End what has them open, and promote again."

// AdviceOnContainers is the advice about containers that have a share mounted, and are not bound to it.
const AdviceOnContainers = "Stop them, or bind them to the share as the manual's page on programs shows; then repeat the command."

// opened precedes the list of processes with open files in a message; withoutNames cuts there.
const opened = ", by "

// withoutNames returns a message with the list of processes that have files open removed. Members of
// the share's project get this form, because the processes may belong to another project. It returns
// "" if the message has no such list.
func (s *shareFacts) withoutNames(text string) string {
	by := strings.Join(s.report(s.owner()).GetInUse().GetBy(), ", ")
	before, after, named := strings.Cut(text, opened+by)
	if by == "" || !named {
		return ""
	}
	return before + " (operators see by whom)" + after
}

// openBy returns the processes that have files open in a share whose promotion is being prepared.
// known is true once the host has reported them or lookTime has passed.
func (r *round) openBy(s *shareFacts) (by string, known bool) {
	p := s.fencing.GetPreparing()
	use := s.report(s.owner()).GetInUse()
	if use.GetOpId() != p.GetOpId() {
		return "", r.now.Sub(p.GetSince().AsTime()) >= lookTime
	}
	return strings.Join(use.GetBy(), ", "), true
}

// noOpenFiles reports whether no open file would keep the owner from stopping. It is always true for a
// promotion with a consent, which does not wait for files to be closed.
func (r *round) noOpenFiles(s *shareFacts) bool {
	by, known := r.openBy(s)
	return s.fencing.GetPreparing().GetConsent() != nil || known && by == ""
}

// heldOpen returns the processes whose open files keep the owner of a planned promotion from stopping;
// "" if there are none. The promotion is then cancelled, which is better than blocking writes until
// they close.
func (r *round) heldOpen(s *shareFacts) string {
	f := s.fencing
	use := s.report(s.owner()).GetInUse()
	if f.GetProof() != tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED || f.GetConsent() != nil || use.GetOpId() != f.GetOpId() || !use.GetStopping() {
		return ""
	}
	return strings.Join(use.GetBy(), ", ")
}

// inContainers returns the containers for which a planned promotion is cancelled before anything has stopped, or "".
// Unlike an open file, their mounts do not end by waiting.
func (r *round) inContainers(s *shareFacts) string {
	if !s.report(s.owner()).GetInUse().GetContainers() || s.fencing.GetPreparing().GetConsent() != nil {
		return ""
	}
	by, _ := r.openBy(s)
	return by
}
