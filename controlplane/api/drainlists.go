package api

import (
	"context"
	"maps"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// askLists returns the snapshot lists that the plan of a host's drain needs, by replica. It leaves out those of a host
// that does not answer.
func (c *core) askLists(ctx context.Context, v *raftfsm.View, drained *tarnv1.Host) map[string]*tarnv1.SnapshotList {
	byHost := map[string][]string{}
	for own := range v.ReplicasOnHost(drained.GetId()) {
		for _, r := range v.ReplicasOfShare(own.GetShareId()) {
			if !raftfsm.MayBeAway(r) {
				byHost[r.GetHostId()] = append(byHost[r.GetHostId()], r.GetId())
			}
		}
	}
	answers := make(chan *tarnv1.InquiryAnswer)
	for host, ids := range byHost {
		go func() {
			answer, _ := c.inquire(ctx, v, host, &tarnv1.Inquiry{Question: &tarnv1.Inquiry_Snapshots{Snapshots: &tarnv1.SnapshotsQuestion{ReplicaIds: ids}}}, nil)
			answers <- answer
		}()
	}
	lists := map[string]*tarnv1.SnapshotList{}
	for range byHost {
		maps.Copy(lists, (<-answers).GetSnapshots().GetLists())
	}
	return lists
}
