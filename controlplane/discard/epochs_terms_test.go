package discard

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
	"tarn/raftfsm/fsmtest"
)

// viewOf returns the state that is restored from a snapshot with one share.
func viewOf(t *testing.T, s *tarnv1.Share) *raftfsm.View {
	t.Helper()
	return fsmtest.ViewOf(t, &raftv1.SnapshotRecord{Record: &raftv1.SnapshotRecord_Share{Share: s}})
}

func TestTermsOfEndingDiscardedEpochs(t *testing.T) {
	type share = *tarnv1.Share
	type lineage = []*tarnv1.LineageEntry
	forgotten := &tarnv1.LineageEntry{Epoch: 1, OwnerReplicaId: "b"}
	common := &tarnv1.LineageEntry{Epoch: 2, OwnerReplicaId: "a"}
	takeover := lineage{common, {Epoch: 3, OwnerReplicaId: "b"}}
	for name, c := range map[string]struct {
		theirs        lineage
		change        func(share)
		passes, loses bool
	}{
		"after their promotion":    {takeover, nil, true, true},
		"a share with a lease":     {takeover, func(s share) { s.Fencing.OnIsolation = 0 }, false, true},
		"after a restore":          {takeover, func(s share) { s.Fencing.NewerEpoch = 5 }, false, true},
		"during a promotion":       {takeover, func(s share) { s.Fencing.Phase = tarnv1.FencingPhase_FENCING_PHASE_FENCING }, false, true},
		"a mirror":                 {takeover, func(s share) { s.Mirror = &tarnv1.Mirror{} }, false, false},
		"a share that is gone":     {takeover, func(s share) { s.Id = "other" }, false, false},
		"the same epochs":          {lineage{common}, nil, false, false},
		"one too old for this log": {lineage{forgotten, common}, nil, false, false},
		"no epochs":                {nil, nil, false, false},
	} {
		s := &tarnv1.Share{Id: "s", Fencing: &tarnv1.Fencing{
			Epoch: 2, OwnerReplicaId: "a", Lineage: lineage{common},
			Phase: tarnv1.FencingPhase_FENCING_PHASE_ACTIVE, OnIsolation: tarnv1.OnIsolation_ON_ISOLATION_SERVE,
		}}
		if c.change != nil {
			c.change(s)
		}
		d := &tarnv1.DiscardedRecord{}
		passes := endEpochs(d, viewOf(t, s), &tarnv1.DiscardedLog{Shares: []*tarnv1.DiscardedShare{{Id: "s", Lineage: c.theirs}}})
		if (len(passes) > 0) != c.passes || (len(d.GetUnstatedLosses()) > 0) != c.loses {
			t.Errorf("%s: passes %v, loses %v", name, passes, d.GetUnstatedLosses())
		}
	}
}
