package replicate

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestOtherToolsSnapshotOfAFormerOwnerEndsWithItsEpoch(t *testing.T) {
	replaced := time.Unix(1000, 0)
	tool := zfs.Version{Kind: zfs.KindSnapshot, Name: "autosnap", GUID: 2, CreateTXG: 2, Creation: replaced.Add(time.Hour)}
	for epochBefore, want := range map[uint64]time.Time{1: replaced, 2: tool.Creation} {
		s := state{a: &tarnv1.Assignment{ShareId: "share", Lineage: []*tarnv1.LineageEntry{{Epoch: 1}, {Epoch: 2, At: timestamppb.New(replaced)}}}}
		s.f.versions = zfs.History{{Kind: zfs.KindSnapshot, Name: naming.Replication("share", epochBefore, 1, replaced), GUID: 1, CreateTXG: 1}, tool}
		if got := s.completeUntil(tool); !got.Equal(want) {
			t.Errorf("after a snapshot of epoch %d it is complete until %s, want %s", epochBefore, got, want)
		}
	}
}
