package observe

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestConfirmedReportEqualsARepeatedOne(t *testing.T) {
	rnd, now := testenv.Rand(t), time.Unix(1e9, 0)
	var seen *ReplicaSeen
	for range 5000 {
		r := &tarnv1.ReplicaReport{ObservedEpoch: rnd.Uint64N(3), HeadGuid: rnd.Uint64N(3), Writable: rnd.IntN(2) == 0, ObservedRole: tarnv1.Role(rnd.IntN(3))}
		if rnd.IntN(2) == 0 {
			r.Lag = durationpb.New(time.Duration(rnd.IntN(9)) * time.Second)
		}
		seen, now = newSeen("h", r, seen, now), now.Add(time.Second)
		if got, want := seen.repeated(now, 0), newSeen("h", r, seen, now); !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, want %+v", got, want)
		}
	}
}
