package reconcile

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// handover is how long a forced promotion takes beside the wait for the last lease: the
// target is sealed, two commits follow, and the target begins to serve.
const handover = 2 * time.Second

// Forecast is what a forced promotion of a replica would do if it began now.
type Forecast struct {
	// Host of the active replica; nil if there is none.
	Host *tarnv1.Host
	// Silent is true if the next report of that host is overdue, so that a planned promotion
	// cannot end. SilentFor is the time since the host was last heard of.
	Silent    bool
	SilentFor time.Duration
	// TakeoverIn is the longest time until the target serves, if no proof is Missing. It is 0
	// while the host is heard of, because the host then reports when it has stopped.
	TakeoverIn time.Duration
	// Missing is the proof that is needed beside the host's silence; unspecified if none is.
	Missing tarnv1.MissingProof
	// Loss is the most that would be lost; nil if the target has not reported what it holds.
	Loss *tarnv1.LossReport
	// Obstacle says why the promotion could not end; "" if it could.
	Obstacle string
}

// BeforeSilence returns how far, at the most, the target was behind when the owner's host was
// last heard of. Later writes come on top, because the host may be cut off and still serve.
func (f Forecast) BeforeSilence() time.Duration {
	return max(0, f.Loss.GetKeptAge().AsDuration()-f.SilentFor)
}

// Foresee returns the forecast for a replica. It costs O(replicas and snapshots of the share).
func Foresee(policy Policy, view *raftfsm.View, observed *observe.Snapshot, replica *tarnv1.Replica) Forecast {
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now, batch: &raftv1.Transitions{}}
	share, ok := view.Share(replica.GetShareId())
	if !ok {
		return Forecast{Obstacle: "its share is gone"}
	}
	return r.foresee(r.facts(share), replica)
}

func (r *round) foresee(s *shareFacts, target *tarnv1.Replica) Forecast {
	out := Forecast{Obstacle: r.obstacle(s, target)}
	if s.report(target.GetId()) != nil {
		// The very function that makes the report when the promotion is proved.
		out.Loss = r.loss(r.asForced(s, target), unproved)
	}
	owner, ok := r.view.Replica(s.owner())
	if !ok {
		return out
	}
	host := owner.GetHostId()
	out.Host, _ = r.view.Host(host)
	out.SilentFor, out.Silent = r.quiet(host)
	if !out.Silent {
		return out
	}
	out.TakeoverIn, out.Missing = r.takeover(host, r.leaseEnds(s))
	return out
}

// takeover is how long a forced promotion takes whose owner is on a silent host, and what
// it needs beside that silence.
func (r *round) takeover(hostID string, leaseEnds bool) (in time.Duration, missing tarnv1.MissingProof) {
	in = r.obs.LeaseLeft(hostID, r.policy.Wait(r.view)) + handover
	switch rule := r.stonith(hostID); {
	case rule != nil && (rule.Always || !leaseEnds):
		missing = tarnv1.MissingProof_MISSING_PROOF_STONITH
	case !leaseEnds:
		missing = tarnv1.MissingProof_MISSING_PROOF_ATTESTATION
	}
	return in, missing
}

// quiet says how long ago a host was last heard of, and whether that is too long: its next
// report is overdue and no lease of its was renewed. A leader that has not heard of a host
// yet gives it longer, unless the state has it as down.
func (r *round) quiet(hostID string) (since time.Duration, silent bool) {
	since = r.obs.Now.Sub(r.obs.LastSign(hostID))
	if r.obs.Hosts[hostID] != nil {
		return since, since > r.obs.ReportInterval+overdue
	}
	host, _ := r.view.Host(hostID)
	return since, since > r.obs.TTL || host.GetState() == tarnv1.HostState_HOST_STATE_DOWN
}

// asForced is the share as it would be if the replica were sealed for a forced promotion
// now. One that is sealed already stays as it is.
func (r *round) asForced(s *shareFacts, target *tarnv1.Replica) *shareFacts {
	if f := s.fencing; s.fenced() && f.GetSealed() && f.GetTargetReplicaId() == target.GetId() {
		return s
	}
	out := *s
	out.fencing = proto.CloneOf(s.fencing)
	out.fencing.Mode, out.fencing.TargetReplicaId, out.fencing.OpId = tarnv1.PromotionMode_PROMOTION_MODE_FORCED, target.GetId(), ""
	out.fencing.StartedAt, out.fencing.SealedGuid = timestamppb.New(r.now), s.report(target.GetId()).GetHeadGuid()
	return &out
}

// obstacle is why a replica could not take over, even by force; "" for nothing.
func (r *round) obstacle(s *shareFacts, target *tarnv1.Replica) string {
	report := s.report(target.GetId())
	host, _ := r.view.Host(target.GetHostId())
	_, silent := r.quiet(target.GetHostId())
	switch {
	case target.GetId() == s.owner():
		return "it is the active replica"
	case deleting(target) || raftfsm.Unmanaging(target.GetStatus()):
		return "it is being removed"
	case host.GetState() != tarnv1.HostState_HOST_STATE_UP || silent:
		return "its host is down"
	case report == nil:
		return "its host has not said yet what it holds"
	case report.GetHeadGuid() == 0:
		return "it has no data yet"
	case schedule.Encrypted(s.GetExtraSpecs()) && !r.keyed(target):
		return "the share is encrypted, and its key is not on the replica's host, or does not fit"
	}
	return ""
}
