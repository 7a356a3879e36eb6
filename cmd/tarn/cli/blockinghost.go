package cli

import (
	"context"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// blockingHost finds the unresponsive host that delays a command, for the progress line.
type blockingHost struct {
	share string
	// by selects the share's replicas that the command depends on; nil selects all.
	by func(*tarnv1.Replica) bool
	// hint is appended to the text. It tells the user how to avoid the wait.
	hint string

	looked time.Time
	text   string
}

// forceHint is the hint for commands that have the flag --force.
const forceHint = "; --force does not wait for it"

// isActive reports whether r is the active replica of its share.
func isActive(r *tarnv1.Replica) bool {
	return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
}

// blockerPollInterval is how long describe caches its result. Hosts' states change within seconds.
const blockerPollInterval = time.Second

// describe returns ", waits for HOST" followed by the hint, or "" if no host delays the command. If
// the query fails it returns the previous text; the command's own calls report the error.
func (h *blockingHost) describe(ctx context.Context, a *app) string {
	if h.share == "" || time.Since(h.looked) < blockerPollInterval {
		return h.text
	}
	h.looked = time.Now()
	answer, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: h.share})
	if err != nil {
		return h.text
	}
	h.text = ""
	for _, r := range answer.GetReplicas() {
		if who := r.GetObserved().GetWaitingFor(); who != "" && (h.by == nil || h.by(r)) {
			h.text = ", waits for " + who + h.hint
			break
		}
	}
	return h.text
}
