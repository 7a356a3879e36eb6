package api

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

// Each state's GUID is its hour.
func TestRevertLeavesACopyItsOlderHistory(t *testing.T) {
	t.Parallel()
	replica := func(id string, hours ...uint64) replicaStates {
		r := replicaStates{Replica: &tarnv1.Replica{Id: id}, answer: &tarnv1.HistoryAnswer{}}
		for _, h := range hours {
			r.answer.States = append(r.answer.States, &tarnv1.HistoryState{
				Guid: h, TakenAt: timestamppb.New(time.Unix(int64(h)*3600, 0)), Maker: tarnv1.StateMaker_STATE_MAKER_TARN,
			})
		}
		return r
	}
	for name, c := range map[string]struct {
		copied  []uint64
		refusal string
	}{
		"it has the target":              {[]uint64{1, 2, 10}, ""},
		"it goes on from the one before": {[]uint64{1, 2, 9, 12}, ""},
		"it has no older ones":           {[]uint64{12}, ""},
		"nothing in common":              {[]uint64{1, 2, 12}, "put 2 older states aside"},
		"only a very old one in common":  {[]uint64{3, 4, 5, 6, 12}, "put 3 older states aside that only it has. Promote it and go back to its state of 1970-01-01T06"},
	} {
		h := &history{share: &tarnv1.Share{Id: "s"}, replicas: []replicaStates{replica("active", 3, 9, 10, 12), replica("copy", c.copied...)}}
		err := checkCopiesKeepHistory(func() (*history, error) { return h, nil }, h.replicas[0].answer.GetStates()[2])
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
