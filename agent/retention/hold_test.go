package retention

import (
	"testing"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

func TestHoldOutweighsPolicyAndForgedTimes(t *testing.T) {
	in := input{recent: 1, now: time.Now(), policy: policy{received: Always}}
	for i := range 40 {
		forged := time.Now().AddDate(i%7-3, 0, 0)
		in.versions = append(in.versions, zfs.Version{Kind: zfs.KindSnapshot, Name: naming.RetiredPrefix + string(rune('A'+i)), GUID: zfs.GUID(i + 1), CreateTXG: uint64(i + 1), Creation: forged})
	}
	for from, want := range map[zfs.GUID]int{0: 0, 99: 0, 11: 10} {
		in.hold = &Hold{From: from}
		if gone := in.decide().destroy; len(gone) != want || want > 0 && gone[want-1].GUID != from-1 {
			t.Errorf("a hold from %d lets %d snapshots go", from, len(gone))
		}
	}
}
