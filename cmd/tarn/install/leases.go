package install

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane"
	tarnv1 "tarn/proto/tarn/v1"
)

// newClusterLeases outlast an election, and a restart of both daemons.
var newClusterLeases = &tarnv1.LeaseTimes{Duration: durationpb.New(20 * time.Second), Wait: durationpb.New(25 * time.Second)}

// NewLeases returns the times of a new cluster whose agents renew at that interval; 0 is the default.
func NewLeases(renew time.Duration) *tarnv1.LeaseTimes {
	times := proto.CloneOf(newClusterLeases)
	if renew != 0 {
		times.Renew = durationpb.New(renew)
	}
	return times
}

// agentLeases returns the table [lease] of an agent.
func agentLeases(times *tarnv1.LeaseTimes) string {
	usual := controlplane.Config{}.Defaults().Lease
	return "\n[lease]\n" + unusual("duration", times.GetDuration(), usual.Duration) +
		unusual("renew", times.GetRenew(), usual.Renew) + unusual("margin", times.GetMargin(), usual.Margin)
}

// nodeLeases returns the table [lease] of a control-plane node.
func nodeLeases(times *tarnv1.LeaseTimes) string {
	usual := controlplane.Config{}.Defaults().Lease
	text := agentLeases(times) + unusual("wait", times.GetWait(), usual.Wait) + unusual("enforcement", times.GetEnforcement(), usual.Enforcement)
	if drift := times.GetDrift(); drift != 0 && drift != usual.Drift {
		text += fmt.Sprintf("drift = %g\n", drift)
	}
	return text
}

// unusual returns the line of a time that differs from its default, or "".
func unusual(key string, value *durationpb.Duration, usual time.Duration) string {
	if value == nil || value.AsDuration() == usual {
		return ""
	}
	return fmt.Sprintf("%s = %q\n", key, value.AsDuration())
}
