package raftfsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// An owner that has followed a foreign epoch may lack its recorded head, and would never serve an epoch with that base.
func TestPassingAForeignEpochNeedsNoBase(t *testing.T) {
	for version, base := range map[uint32]uint64{Version12: 7, Version13: 0} {
		n := atVersion(t, version)
		owner := n.getShare("s").GetFencing().GetOwnerReplicaId()
		n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{Id: owner, HeadGuid: proto.Uint64(7)}}})
		n.move(&raftv1.Transitions{Shares: []*raftv1.ShareTransition{{Id: "s", ForeignEpoch: 2}}})
		if last := n.getShare("s").GetFencing().GetLineage()[1]; last.GetEpoch() != 3 || last.GetBaseGuid() != base {
			t.Errorf("version %d: the epoch begins with %v, want the base %d", version, last, base)
		}
	}
}
