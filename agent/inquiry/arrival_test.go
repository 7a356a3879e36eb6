package inquiry

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestMissingStates(t *testing.T) {
	want := func(dataset string, guid uint64, at int64) *tarnv1.ExpectedState {
		return &tarnv1.ExpectedState{Dataset: dataset, State: &tarnv1.RecoveryGoal{Guid: guid, TakenAt: &timestamppb.Timestamp{Seconds: at}}}
	}
	has := []zfs.Version{{Kind: zfs.KindSnapshot, GUID: 2, Creation: time.Unix(10, 0)}, {Kind: zfs.KindBookmark, GUID: 7, Creation: time.Unix(20, 0)}}
	got := missingStates(
		[]*tarnv1.ExpectedState{want("exact", 2, 10), want("later", 0, 9), want("other", 7, 5), want("older", 0, 11), want("empty", 0, 0), want("gone", 0, 0)},
		map[string][]zfs.Version{"exact": has, "later": has, "other": has, "older": has, "empty": nil})
	if !slices.Equal(got, []string{"other", "older", "empty", "gone"}) {
		t.Error(got)
	}
}
