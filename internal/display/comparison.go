package display

import (
	"cmp"
	"fmt"

	"tarn/internal/compared"
	tarnv1 "tarn/proto/tarn/v1"
)

// Difference says what a comparison has found wrong with a copy.
func Difference(c *tarnv1.Comparison) string {
	switch n := int(c.GetObjectCount()); c.GetResult() {
	case tarnv1.ComparisonResult_COMPARISON_RESULT_UNREADABLE:
		return "its pool cannot read some of its data"
	case tarnv1.ComparisonResult_COMPARISON_RESULT_UNSAFE_BLOCKS:
		return "a raised recordsize has left it with other block sizes than the active replica in " + Plural(n, "file") + ", which OpenZFS would empty or refuse"
	case tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT:
		return "it differs from the active replica in " + Plural(n, "file")
	}
	return ""
}

// Verified says when a copy was last found equal to its source, and what has been found since.
func Verified(c *tarnv1.Comparison) string {
	text := "never"
	if c.GetEqualAt() != nil {
		text = Stamp(c.GetEqualAt())
	}
	switch {
	case compared.Damaged(c):
		text += fmt.Sprintf("; damaged as of %s: %s", Stamp(c.GetAt()), Difference(c))
	case c.GetObstacle() != nil:
		text += fmt.Sprintf("; it could not be compared at %s: %s", Stamp(c.GetObstacle().GetAt()), cmp.Or(c.GetObstacle().GetText(), "ask the operator"))
	case c.GetUnproven():
		text += "; it has to be compared, since its block sizes may differ from the active replica's"
	}
	return text
}

// FoundEqual is Verified with the progress of a running comparison. It is "" for a replica that is no copy.
func FoundEqual(r *tarnv1.Replica) string {
	if r.GetReplicaState() <= tarnv1.ReplicaState_REPLICA_STATE_ACTIVE || r.GetObserved().GetObservedRole() == tarnv1.Role_ROLE_ACTIVE {
		return ""
	}
	if p := r.GetObserved().GetComparing(); p != nil {
		return Verified(r.GetComparison()) + "; a comparison " + Comparing(p)
	}
	return Verified(r.GetComparison())
}

// Comparing says how far a comparison is.
func Comparing(p *tarnv1.ComparisonProgress) string {
	switch {
	case p.GetWaitsFor() != "":
		return "waits: " + p.GetWaitsFor()
	case p.GetExpectedBytes() > p.GetDoneBytes():
		return "has read " + Bytes(p.GetDoneBytes()) + " of " + Bytes(p.GetExpectedBytes())
	}
	return "has read " + Bytes(p.GetDoneBytes())
}
