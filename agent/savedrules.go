package agent

import (
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// savedRules has, by replica, a revision of the access rules such that no older rules can come back from a set of files. The
// zero value has none. Safe for concurrent use.
type savedRules struct {
	revisions atomic.Pointer[map[string]uint64]
}

// note records that the files have no older rules than those of all, and calls changed for each replica for which that is new.
func (s *savedRules) note(all []*tarnv1.Assignment, changed func(replicaID string)) {
	now := make(map[string]uint64, len(all))
	for _, as := range all {
		now[as.GetReplicaId()] = as.GetExports().GetRevision()
	}
	before := s.revisions.Swap(&now)
	for id, revision := range now {
		if before == nil || (*before)[id] != revision {
			changed(id)
		}
	}
}

// holdBack lowers the applied access revision, in copies of the reports, to the one that is saved. Otherwise a denial could be
// called done, and be undone by a restart.
func (s *savedRules) holdBack(reports []*tarnv1.ReplicaReport) {
	var saved map[string]uint64
	if revisions := s.revisions.Load(); revisions != nil {
		saved = *revisions
	}
	for i, r := range reports {
		if revision := saved[r.GetReplicaId()]; revision < r.GetAppliedAccessRevision() {
			reports[i] = proto.CloneOf(r)
			reports[i].AppliedAccessRevision = revision
		}
	}
}
