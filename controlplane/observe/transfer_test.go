package observe

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestStreamThatStandsStillHasNoRateAndNoETA(t *testing.T) {
	start := time.Now()
	var seen *ReplicaSeen
	for _, c := range []struct {
		after time.Duration
		done  int64
		still bool
	}{{time.Second, 100, false}, {20 * time.Second, 100, false}, {100 * time.Second, 100, true}, {101 * time.Second, 200, false}} {
		progress := &tarnv1.TransferProgress{DoneBytes: c.done, BytesPerSecond: 1, Eta: durationpb.New(time.Hour), Elapsed: durationpb.New(c.after)}
		seen = newSeen("b", &tarnv1.ReplicaReport{Transfer: progress}, seen, start.Add(c.after))
		o := seen.Observation(start.Add(c.after))
		o.LagReason = tarnv1.LagReason_LAG_REASON_SLOW_LINE
		text := display.LagReason(&tarnv1.Replica{Observed: o})
		if (o.GetTransfer().GetEta() == nil) != c.still || strings.Contains(text, "stands still") != c.still || progress.GetEta() == nil {
			t.Errorf("after %s: %v, %q", c.after, o.GetTransfer(), text)
		}
	}
}
