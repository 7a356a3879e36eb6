package reconcile

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Owner is what Served has to know of a share's active replica.
type Owner struct {
	// Replica is the share's owner; nil if there is none.
	Replica *tarnv1.Replica
	// Host is the name of its host; empty for callers that may not know it.
	Host string
	// Heard is what the leader has heard of the replica and its host until Now.
	Heard observe.Contact
	Now   time.Time
	// LeaseExpired is true if the host can hold no lease any more.
	LeaseExpired bool
	// Waits is the answer of WaitingFor, if nobody may write.
	Waits Wait
}

const (
	unknownState = tarnv1.ServingState_SERVING_STATE_UNSPECIFIED
	served       = tarnv1.ServingState_SERVING_STATE_SERVED
	changing     = tarnv1.ServingState_SERVING_STATE_CHANGING
	notServed    = tarnv1.ServingState_SERVING_STATE_NOT_SERVED
)

// MayBeWritten reports that a share may be written. If nobody may write it, WaitingFor has the
// reason.
func MayBeWritten(share *tarnv1.Share) bool {
	return share.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_ACTIVE && !raftfsm.Unsettled(share)
}

// Served says whether clients reach a share. What may end by itself counts as CHANGING for two
// report intervals, and as trouble after that.
func Served(share *tarnv1.Share, o Owner) *tarnv1.Serving {
	f := share.GetFencing()
	switch {
	case f == nil || o.Replica == nil:
		return &tarnv1.Serving{State: unknownState, Reason: "the share has no active replica"}
	case deleting(o.Replica) || raftfsm.Unmanaging(o.Replica.GetStatus()):
		return &tarnv1.Serving{State: changing, Reason: "the share is being removed"}
	case share.GetIsSoftDeleted():
		return down(tarnv1.ServingCause_SERVING_CAUSE_SOFT_DELETED, time.Time{}, "it was deleted softly")
	case f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING:
		return o.promoted(f)
	case raftfsm.Unsettled(share):
		return down(tarnv1.ServingCause_SERVING_CAUSE_RESTORED, o.Heard.Since, "nobody may write after the restore; it waits for "+o.Waits.Text)
	}
	heard := o.contact()
	if heard.GetState() == notServed {
		if raftfsm.MayStand(share) {
			heard.Reason += " (if it is only cut off, it serves the clients that reach it)"
		}
		return heard
	}
	if o.Replica.GetLaunchedAt() == nil {
		return o.made()
	}
	if heard != nil {
		return heard
	}
	if since, lost := o.Heard.Host.PoolLost(o.Replica.GetPool()); lost {
		return down(tarnv1.ServingCause_SERVING_CAUSE_POOL_LOST, since, o.host()+" has lost the share's pool")
	}
	return o.reported(f)
}

func down(cause tarnv1.ServingCause, since time.Time, reason string) *tarnv1.Serving {
	s := &tarnv1.Serving{State: notServed, Cause: cause, Reason: reason}
	if since.Unix() > 0 {
		s.Since = timestamppb.New(since)
	}
	return s
}

// passing reports that something began so short a time ago that it may end by itself.
func (o Owner) passing(since time.Time) bool { return o.Now.Sub(since) < 2*o.Heard.ReportInterval }

func (o Owner) host() string {
	if o.Host == "" {
		return "the host that holds it"
	}
	return o.Host + ", which holds it,"
}

// told is what the agent said, for whoever may know.
func (o Owner) told(e *tarnv1.ReplicaError) string {
	if o.Host != "" && e.GetMessage() != "" {
		return e.GetMessage()
	}
	return Sentence(e)
}

// promoted is for a share whose owner was told to stop.
func (o Owner) promoted(f *tarnv1.Fencing) *tarnv1.Serving {
	since := f.GetStartedAt().AsTime()
	switch {
	case o.Waits.Reason == tarnv1.WaitReason_WAIT_REASON_CONSENT:
		return down(tarnv1.ServingCause_SERVING_CAUSE_CONSENT, since, "a promotion waits for "+o.Waits.Text)
	case f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED && o.passing(since):
		return &tarnv1.Serving{State: changing, Reason: "it passes to another replica"}
	}
	return down(tarnv1.ServingCause_SERVING_CAUSE_PROMOTION, since, "a promotion waits for "+o.Waits.Text)
}

// made is for a share that was never served.
func (o Owner) made() *tarnv1.Serving {
	switch o.Replica.GetStatus() {
	case tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_MANAGE_ERROR:
		return down(tarnv1.ServingCause_SERVING_CAUSE_ERROR, o.Replica.GetError().GetSince().AsTime(), "it could not be made: "+o.told(o.Replica.GetError()))
	}
	if seen := o.Heard.Replica; seen != nil && seen.Report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED {
		return down(tarnv1.ServingCause_SERVING_CAUSE_ERROR, seen.Report.GetError().GetSince().AsTime(), o.told(seen.Report.GetError()))
	}
	return &tarnv1.Serving{State: changing, Reason: "it is being made"}
}

// contact says what follows from the silence of the owner's host; nil while it is heard of.
func (o Owner) contact() *tarnv1.Serving {
	h := o.Heard
	switch {
	case h.Host == nil && o.Now.Sub(h.Since) <= 2*h.TTL:
		return &tarnv1.Serving{State: unknownState, Reason: "the leader has just begun; " + o.host() + " has not reported yet"}
	case h.Host == nil:
		return down(tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT, time.Time{}, o.host()+" is not heard of")
	case o.Now.Sub(h.Host.At) > h.TTL, o.LeaseExpired && !o.passing(h.Host.At):
		return down(tarnv1.ServingCause_SERVING_CAUSE_HOST_SILENT, h.Host.At, o.host()+" is not heard of")
	}
	return nil
}

// reported goes by the word of the owner's host.
func (o Owner) reported(f *tarnv1.Fencing) *tarnv1.Serving {
	seen := o.Heard.Replica
	if seen == nil || seen.Stale {
		if !o.LeaseExpired || o.Now.Sub(o.Heard.Since) <= 2*o.Heard.TTL {
			return &tarnv1.Serving{State: unknownState, Reason: o.host() + " has not said yet whether it serves it"}
		}
		return down(tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE, time.Time{}, o.host()+" has no lease, and does not say why")
	}
	r := seen.Report
	if r.GetWritable() && r.GetObservedEpoch() == f.GetEpoch() {
		return &tarnv1.Serving{State: served}
	}
	since := o.ownedSince(f)
	if seen.Idle.After(since) {
		since = seen.Idle
	}
	switch {
	case o.passing(since):
		return &tarnv1.Serving{State: changing, Reason: o.host() + " is about to serve it"}
	case r.GetError() != nil:
		return down(tarnv1.ServingCause_SERVING_CAUSE_ERROR, since, o.told(r.GetError()))
	case o.LeaseExpired:
		return down(tarnv1.ServingCause_SERVING_CAUSE_NO_LEASE, since, o.host()+" has no lease")
	case r.GetMountpoint() == "":
		return down(tarnv1.ServingCause_SERVING_CAUSE_NOT_MOUNTED, since, "its dataset is not mounted")
	}
	return down(tarnv1.ServingCause_SERVING_CAUSE_NOT_EXPORTED, since, o.host()+" does not export it")
}

// ownedSince is when the replica became the owner: before that it was not to be served.
func (o Owner) ownedSince(f *tarnv1.Fencing) time.Time {
	if l := f.GetLineage(); len(l) > 0 {
		return l[len(l)-1].GetAt().AsTime()
	}
	return time.Time{}
}
