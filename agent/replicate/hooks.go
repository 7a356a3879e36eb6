package replicate

import (
	"reflect"
	"time"

	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
)

// Hooks are callbacks for metrics. Every field is optional and must not block.
type Hooks struct {
	// Step is called after a pull, with the kind and result labels of tarn_steps_total.
	Step func(shareID, replicaID, kind, result string)
	// Phase is called with the duration of a phase: plan, receive, verify or prune.
	Phase func(phase string, d time.Duration)
	// Bytes is called while a stream runs, with the number of newly received bytes.
	Bytes func(shareID, replicaID string, n int64)
	// Discarded is called with the size of an aborted partial receive and the reason: dead_token,
	// role, diverged or removed.
	Discarded func(reason string, n int64)
	// Error is called with the error code of each failed action.
	Error func(code tarnv1.ReplicaErrorCode)
	// Fence is called when an action has ended the right to write, or has failed to. action is
	// suspend, demote or seal.
	Fence func(action string, err error)
	// Holds is called with retention's count of the holds on the replica's snapshots, by kind: step,
	// last, divergent or foreign.
	Holds func(replicaID string, byKind map[string]int)
	// StaleHolds is called with the number of holds released because their replicas were unknown for
	// an hour.
	StaleHolds func(n int)
	// Pruned is called with the number of snapshots that retention removed. side is source or target.
	Pruned func(side string, n int)
	// PruneFailed is called for each snapshot that retention could not remove. reason is held, clones,
	// busy or error.
	PruneFailed func(side, reason string)
	// Retained is called after retention has run, with a summary of the remaining snapshots.
	Retained func(replicaID string, r retention.Retained)
	// Diverged is called when diverged data has been put aside.
	Diverged func(shareID string)
}

// withDefaults returns h with every nil hook replaced by a no-op.
func (h Hooks) withDefaults() Hooks {
	setIfNil(&h.Step, func(string, string, string, string) {})
	setIfNil(&h.Phase, func(string, time.Duration) {})
	setIfNil(&h.Bytes, func(string, string, int64) {})
	setIfNil(&h.Discarded, func(string, int64) {})
	setIfNil(&h.Error, func(tarnv1.ReplicaErrorCode) {})
	setIfNil(&h.Fence, func(string, error) {})
	setIfNil(&h.Holds, func(string, map[string]int) {})
	setIfNil(&h.StaleHolds, func(int) {})
	setIfNil(&h.Pruned, func(string, int) {})
	setIfNil(&h.PruneFailed, func(string, string) {})
	setIfNil(&h.Retained, func(string, retention.Retained) {})
	setIfNil(&h.Diverged, func(string) {})
	return h
}

// setIfNil sets *field to the no-op nothing if it is nil.
func setIfNil[F any](field *F, nothing F) {
	if reflect.ValueOf(*field).IsNil() {
		*field = nothing
	}
}
