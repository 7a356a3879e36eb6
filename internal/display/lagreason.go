package display

import (
	"cmp"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

var lagReasons = map[tarnv1.LagReason]string{
	tarnv1.LagReason_LAG_REASON_HOST_DOWN:          "its host does not report",
	tarnv1.LagReason_LAG_REASON_SOURCE_DOWN:        "the active replica's host does not report",
	tarnv1.LagReason_LAG_REASON_POOL_UNAVAILABLE:   "its pool is exported, suspended or gone",
	tarnv1.LagReason_LAG_REASON_POOL_FULL:          "its pool, or a quota in it, has no room",
	tarnv1.LagReason_LAG_REASON_SOURCE_UNREACHABLE: "its host cannot reach the active replica's",
	tarnv1.LagReason_LAG_REASON_FAILING:            "it reports an error",
	tarnv1.LagReason_LAG_REASON_OUTSIDE_HOURS:      "its hours allow no transfer now",
	tarnv1.LagReason_LAG_REASON_FIRST_TRANSFER:     "it has not been complete yet",
	tarnv1.LagReason_LAG_REASON_RATE_LIMIT:         "it receives as fast as its rate limit allows",
	tarnv1.LagReason_LAG_REASON_SLOW_LINE:          "more was written than the line and the disks have carried",
	tarnv1.LagReason_LAG_REASON_SOURCE_FAILING:     "the active replica reports an error",
	tarnv1.LagReason_LAG_REASON_UNPROVEN:           "it is being compared with the active replica, whose block sizes may differ",
	tarnv1.LagReason_LAG_REASON_CATCHING_UP:        "nothing is known to be in the way",
}

const stillText = "its stream stands still; look at the line, and at the pools of both hosts"

// standsStill reports whether nothing arrives of a stream that is no longer young.
func standsStill(t *tarnv1.TransferProgress) bool {
	return t.GetBytesPerSecond() == 0 && t.GetElapsed().AsDuration() >= 30*time.Second
}

// LagReason says why a copy is behind. It is empty for any other replica.
func LagReason(r *tarnv1.Replica) string {
	o := r.GetObserved()
	text := cmp.Or(lagReasons[o.GetLagReason()], Words(Enum(o.GetLagReason())))
	switch reason := o.GetLagReason(); {
	case !standsStill(o.GetTransfer()):
	case reason == tarnv1.LagReason_LAG_REASON_SLOW_LINE:
		return stillText
	case reason == tarnv1.LagReason_LAG_REASON_FIRST_TRANSFER:
		return text + ", and " + stillText
	}
	if limit := o.GetTransfer().GetRateLimit(); limit > 0 && text != "" {
		text += " (the limit is " + Bytes(limit) + "/s)"
	}
	return text
}
