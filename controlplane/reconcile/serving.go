package reconcile

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Owner is the input of Served: the facts about a share's active replica.
type Owner struct {
	// Replica is the share's owner; nil if there is none.
	Replica *tarnv1.Replica
	// Host is the name of its host; empty for callers that may not know it.
	Host string
	// Heard is the leader's latest information about the replica and its host, as of Now.
	Heard observe.Contact
	Now   time.Time
	// LeaseExpired is true if the host can hold no lease any more.
	LeaseExpired bool
	// Pledged is true if a copy hears from the host that it serves the share.
	Pledged bool
	// Waits is the result of WaitingFor, set if writes to the share are blocked.
	Waits Wait
}

const (
	unknownState = tarnv1.ServingState_SERVING_STATE_UNSPECIFIED
	served       = tarnv1.ServingState_SERVING_STATE_SERVED
	changing     = tarnv1.ServingState_SERVING_STATE_CHANGING
	notServed    = tarnv1.ServingState_SERVING_STATE_NOT_SERVED
)

// MayBeWritten reports whether the state allows writes to a share. If not, WaitingFor returns the
// reason.
func MayBeWritten(share *tarnv1.Share) bool {
	return share.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_ACTIVE && !raftfsm.Unsettled(share)
}

// Served returns whether clients can reach a share, and if not, why. A condition that may be transient
// counts as CHANGING for two report intervals, and as NOT_SERVED after that.
func Served(share *tarnv1.Share, o Owner) *tarnv1.Serving {
	backup := raftfsm.IsBackup(share)
	o.LeaseExpired = o.LeaseExpired && !backup // it needs none
	out := o.serving(share)
	if out.Backup = backup; backup && out.GetCause() == tarnv1.ServingCause_SERVING_CAUSE_NOT_MOUNTED {
		out.Cause, out.Reason = tarnv1.ServingCause_SERVING_CAUSE_ERROR, o.host()+" is not ready to take its snapshots"
	}
	return out
}

func (o Owner) serving(share *tarnv1.Share) *tarnv1.Serving {
	f := share.GetFencing()
	switch {
	case f == nil || o.Replica == nil:
		return &tarnv1.Serving{State: unknownState, Reason: "the share has no active replica"}
	case share.GetMirror().GetOwnerLeaving() && share.GetServiceAddress() != nil && o.Now.Sub(share.GetUpdatedAt().AsTime()) < 2*o.Heard.TTL:
		return &tarnv1.Serving{State: changing, Reason: "its service address moves to another replica"}
	case deleting(o.Replica) || raftfsm.Unmanaging(o.Replica.GetStatus()):
		return &tarnv1.Serving{State: changing, Reason: "the share is being removed"}
	case share.GetIsSoftDeleted():
		return down(tarnv1.ServingCause_SERVING_CAUSE_SOFT_DELETED, time.Time{}, "it was deleted softly")
	case f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING:
		return o.servingInPromotion(f)
	case raftfsm.Recovering(share):
		since := slices.MaxFunc([]time.Time{o.Heard.Since, share.GetCreatedAt().AsTime()}, time.Time.Compare)
		return down(tarnv1.ServingCause_SERVING_CAUSE_RESTORED, since, "it is being recovered, and waits for "+o.Waits.Text)
	case raftfsm.Unsettled(share):
		return down(tarnv1.ServingCause_SERVING_CAUSE_RESTORED, o.Heard.Since, "nobody may write after the restore; it waits for "+o.Waits.Text)
	}
	heard := o.servingByContact()
	if heard.GetState() == notServed {
		if o.Pledged {
			return &tarnv1.Serving{State: served, ByPledges: true}
		}
		if raftfsm.MayStand(share) || raftfsm.Alone(share) {
			heard.Reason += " (if it is only cut off, it serves the clients that reach it)"
		}
		return heard
	}
	if o.Replica.GetLaunchedAt() == nil {
		return o.servingBeforeLaunch()
	}
	if heard != nil {
		return heard
	}
	if since, lost := o.Heard.Host.PoolLost(o.Replica.GetPool()); lost {
		return down(tarnv1.ServingCause_SERVING_CAUSE_POOL_LOST, since, o.host()+" has lost the share's pool")
	}
	return o.servingByReport(f)
}

func down(cause tarnv1.ServingCause, since time.Time, reason string) *tarnv1.Serving {
	s := &tarnv1.Serving{State: notServed, Cause: cause, Reason: reason}
	if since.Unix() > 0 {
		s.Since = timestamppb.New(since)
	}
	return s
}

// isRecent reports whether since is less than two report intervals ago, so that a condition may still
// be transient.
func (o Owner) isRecent(since time.Time) bool { return o.Now.Sub(since) < 2*o.Heard.ReportInterval }

func (o Owner) host() string {
	if o.Host == "" {
		return "the host that holds it"
	}
	return o.Host + ", which holds it,"
}

// errorText returns the agent's own message for callers that may know the host, and the Sentence for
// all others.
func (o Owner) errorText(e *tarnv1.ReplicaError) string {
	if o.Host != "" && e.GetMessage() != "" {
		return e.GetMessage()
	}
	return Sentence(e)
}

// servingInPromotion returns the serving state of a share whose owner was ordered to stop.
func (o Owner) servingInPromotion(f *tarnv1.Fencing) *tarnv1.Serving {
	since := f.GetStartedAt().AsTime()
	switch {
	case o.Waits.Reason == tarnv1.WaitReason_WAIT_REASON_CONSENT:
		return down(tarnv1.ServingCause_SERVING_CAUSE_CONSENT, since, "a promotion waits for "+o.Waits.Text)
	case f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED && o.isRecent(since):
		return &tarnv1.Serving{State: changing, Reason: "it passes to another replica"}
	}
	return down(tarnv1.ServingCause_SERVING_CAUSE_PROMOTION, since, "a promotion waits for "+o.Waits.Text)
}

// servingBeforeLaunch returns the serving state of a share that has never been served.
func (o Owner) servingBeforeLaunch() *tarnv1.Serving {
	switch o.Replica.GetStatus() {
	case tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_MANAGE_ERROR:
		return down(tarnv1.ServingCause_SERVING_CAUSE_ERROR, o.Replica.GetError().GetSince().AsTime(), "it could not be made: "+o.errorText(o.Replica.GetError()))
	}
	if seen := o.Heard.Replica; seen != nil && seen.Report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED {
		return down(tarnv1.ServingCause_SERVING_CAUSE_ERROR, seen.Report.GetError().GetSince().AsTime(), o.errorText(seen.Report.GetError()))
	}
	return &tarnv1.Serving{State: changing, Reason: "it is being made"}
}

// servingByContact returns the serving state if the owner's host is silent; nil while it reports.
func (o Owner) servingByContact() *tarnv1.Serving {
	h := o.Heard
	switch {
	case h.Host == nil && o.Now.Sub(h.Since) <= 2*h.TTL:
		return &tarnv1.Serving{State: unknownState, Reason: "the leader has just begun; " + o.host() + " has not reported yet"}
	case h.Host == nil:
		return down(tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT, time.Time{}, o.host()+" is not heard of")
	case o.Now.Sub(h.Host.At) > h.TTL, o.LeaseExpired && !o.isRecent(h.Host.At):
		return down(tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT, h.Host.At, o.host()+" is not heard of")
	}
	return nil
}

// servingByReport returns the serving state according to the report of the owner's host.
func (o Owner) servingByReport(f *tarnv1.Fencing) *tarnv1.Serving {
	seen := o.Heard.Replica
	if seen == nil || seen.Stale {
		if !o.LeaseExpired || o.Now.Sub(o.Heard.Since) <= 2*o.Heard.TTL {
			return &tarnv1.Serving{State: unknownState, Reason: o.host() + " has not said yet whether it serves it"}
		}
		return down(tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE, time.Time{}, o.host()+" has no lease, and does not say why")
	}
	r := seen.Report
	if r.GetWritable() && (r.GetObservedEpoch() == f.GetEpoch() || r.GetMirror() != nil) {
		return &tarnv1.Serving{State: served}
	}
	since := o.ownedSince(f)
	if seen.Idle.After(since) {
		since = seen.Idle
	}
	switch {
	case o.isRecent(since):
		return &tarnv1.Serving{State: changing, Reason: o.host() + " is about to serve it"}
	case r.GetError() != nil:
		return down(tarnv1.ServingCause_SERVING_CAUSE_ERROR, since, o.errorText(r.GetError()))
	case o.LeaseExpired && r.GetMirror() == nil:
		return down(tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE, since, o.host()+" has no lease")
	case r.GetMountpoint() == "":
		return down(tarnv1.ServingCause_SERVING_CAUSE_NOT_MOUNTED, since, "its dataset is not mounted")
	}
	return down(tarnv1.ServingCause_SERVING_CAUSE_NOT_EXPORTED, since, o.host()+" does not export it")
}

// ownedSince returns when the current epoch began. The owner was not expected to serve before that.
func (o Owner) ownedSince(f *tarnv1.Fencing) time.Time {
	if l := f.GetLineage(); len(l) > 0 {
		return l[len(l)-1].GetAt().AsTime()
	}
	return time.Time{}
}
