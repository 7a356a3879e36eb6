package reconcile

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// finishPurges ends the purge orders that their hosts have carried out, and notifies the users of each
// affected share.
func (r *round) finishPurges() {
	for h := range r.view.Hosts() {
		if len(h.GetPurges()) == 0 || !r.obs.Heard(h.GetId()) {
			continue
		}
		for _, p := range r.obs.Hosts[h.GetId()].Purges {
			if !p.GetGone() {
				continue
			}
			for _, o := range h.GetPurges() {
				if o.GetGuid() == p.GetGuid() {
					r.batch.Purges = append(r.batch.Purges, &raftv1.PurgeTransition{HostId: h.GetId(), Guid: o.GetGuid()})
					r.announcePurge(o)
				}
			}
		}
	}
}

// finishRemovals ends the removal orders that their hosts have carried out. It also ends an order
// whose host keeps the data because they may be the only copy; those data become an orphan.
func (r *round) finishRemovals() {
	for o := range r.view.Removals() {
		seen, ordered := r.obs.Report(o.GetReplicaId()), tarnv1.Role_ROLE_DELETING
		if o.GetGiveBack() {
			ordered = tarnv1.Role_ROLE_RELEASING
		}
		if seen == nil || seen.Stale || seen.HostID != o.GetHostId() || seen.Report.GetObservedRole() != ordered {
			continue
		}
		if seen.Report.GetGone() || o.GetKeepUnsent() && keepsUnsent(seen.Report) {
			r.batch.Removals = append(r.batch.Removals, &raftv1.RemovalTransition{ReplicaId: o.GetReplicaId()})
		}
	}
}

// keepsUnsent reports whether a host refuses to destroy a replica because it may have writes that no
// other replica has.
func keepsUnsent(report *tarnv1.ReplicaReport) bool {
	return fatal(report) && report.GetObservedRole() == tarnv1.Role_ROLE_DELETING &&
		report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DIVERGED
}

func (r *round) announcePurge(o *tarnv1.PurgeOrder) {
	share, ok := r.view.Share(o.GetShareId())
	if !ok {
		return
	}
	r.batch.Messages = append(r.batch.Messages, &tarnv1.UserMessage{
		Id: r.ids(), ProjectId: share.GetProjectId(), ActionId: actionDelete, DetailId: detailUnknown, MessageLevel: "ERROR",
		CreatedAt: timestamppb.New(r.now), ExpiresAt: r.until(r.policy.MessageTTL),
		ResourceType: "SHARE", ResourceId: share.GetId(),
		UserMessage: "Data that had been kept aside when the share's history forked were destroyed on an operator's order of " +
			stamp(o.GetRequestedAt().AsTime()) + ": " + o.GetReason(),
	})
}
