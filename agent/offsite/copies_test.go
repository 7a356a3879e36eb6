package offsite

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A recovery takes the newest copy. A former member's is as new as its last transfer, whenever it was put aside.
func TestAgeOfACopyThatWasPutAside(t *testing.T) {
	states := zfs.History{
		{Kind: zfs.KindSnapshot, GUID: 1, Name: "tarn.1", Creation: time.Unix(100, 0)},
		{Kind: zfs.KindSnapshot, GUID: 2, Name: naming.DivergentPrefix + "1", Creation: time.Unix(200, 0)},
	}
	for reason, want := range map[string]int64{"left_group": 100, "failover": 200} {
		d := zfs.Dataset{Name: "usb/tarn/.divergent/r-1", User: map[string]zfs.Property{}}
		for mark, value := range map[string]string{naming.MarkRole: "divergent", naming.MarkReplica: "r", naming.MarkReason: reason} {
			d.User[mark] = zfs.Property{Value: value, Source: zfs.SourceLocal}
		}
		m := Copy{Dataset: d, States: states, entry: &Entry{}}.Message(&tarnv1.CopiesQuestion{At: timestamppb.New(time.Unix(300, 0))}, 0)
		if got := m.GetNewestAt().GetSeconds(); got != want {
			t.Errorf("%s: its newest state is of %d, want %d", reason, got, want)
		}
		if got := m.GetAtTime().GetTakenAt().GetSeconds(); got != want {
			t.Errorf("%s: its state for a later time is of %d, want %d", reason, got, want)
		}
	}
}
