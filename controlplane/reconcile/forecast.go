package reconcile

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/observe"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// takeoverOverhead is how long a forced promotion takes besides waiting for the last lease: the target
// is sealed, two commits follow, and the target begins to serve.
const takeoverOverhead = 2 * time.Second

// Forecast predicts the outcome of a forced promotion of a replica that began now.
type Forecast struct {
	// Host of the active replica; nil if there is none.
	Host *tarnv1.Host
	// Silent is true if the next report of that host is overdue, so that a planned promotion cannot
	// complete. SilentFor is the time since the last contact with the host.
	Silent    bool
	SilentFor time.Duration
	// Fault is why Silent is true. The host may still report, and have lost the share's pool or dataset. SilentFor is
	// then the time since that.
	Fault Fault
	// StillServes is true if a copy hears from that host that it serves the share.
	StillServes bool
	// TakeoverIn is the longest time until the target serves, if no proof is Missing. It is 0 while
	// the host still reports, because the host then acknowledges when it has stopped.
	TakeoverIn time.Duration
	// Missing is the proof that is needed beside the host's silence; unspecified if none is.
	Missing tarnv1.MissingProof
	// Loss is the largest possible loss; nil if the target has not reported its snapshots.
	Loss *tarnv1.LossReport
	// Obstacle explains why the promotion could not complete; "" if it could.
	Obstacle string
	// Obstacles is the machine-readable form of Obstacle.
	Obstacles []tarnv1.FailoverObstacle
}

// BeforeSilence returns an upper bound for the target's lag at the last contact with the owner's host.
// Later writes may be lost in addition, because the host may be partitioned and still serve.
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
	return r.foreseeAll(r.facts(share), replica)
}

func (r *round) foresee(s *shareFacts, target *tarnv1.Replica) Forecast {
	var out Forecast
	if f := r.ownFlaws(s, target) & forForce.bars(); f != 0 {
		out.addObstacle(flawTexts[f.gravest()].obstacle, r.whyNot(s, target, f))
	}
	if s.report(target.GetId()) != nil {
		// Use the same function that writes the loss report of a real promotion.
		out.Loss = r.loss(r.asForced(s, target), unproved)
	}
	owner, ok := s.ownerReplica()
	if !ok {
		return out
	}
	host := owner.GetHostId()
	out.Host, _ = r.view.Host(host)
	fault, since := r.faultOf(s)
	if !fault.isLoss() {
		out.SilentFor, _ = r.hostSilence(host)
		return out
	}
	out.Fault, out.Silent, out.SilentFor = fault, true, r.obs.Now.Sub(since)
	switch fault {
	case PoolLost:
		out.TakeoverIn, out.Missing = r.poolTakeoverEstimate(host)
	case DatasetLost:
		out.TakeoverIn = r.obs.ReportInterval + takeoverOverhead
	default:
		out.TakeoverIn, out.Missing = r.takeoverEstimate(host, r.leaseEnds(s) && r.view.Bound(s.Share, target))
		out.SilentFor = r.obs.Now.Sub(r.lastContact(s, target, since))
		if out.StillServes = r.copiesHearOwner(s); out.StillServes {
			out.TakeoverIn = r.policy.Wait(r.view) + takeoverOverhead
		}
	}
	return out
}

// poolTakeoverEstimate is takeoverEstimate for a host that still reports but has lost a pool.
func (r *round) poolTakeoverEstimate(hostID string) (in time.Duration, missing tarnv1.MissingProof) {
	if !r.leaseProves(hostID) {
		missing = tarnv1.MissingProof_MISSING_PROOF_ATTESTATION
	}
	return r.obs.ReportInterval + r.policy.Wait(r.view) + takeoverOverhead, missing
}

func (f *Forecast) addObstacle(o tarnv1.FailoverObstacle, text string) {
	f.Obstacle, f.Obstacles = text, append(f.Obstacles, o)
}

// takeoverEstimate returns how long a forced promotion away from a silent host would take, and which
// proof it would need besides the expiry of the lease.
func (r *round) takeoverEstimate(hostID string, leaseEnds bool) (in time.Duration, missing tarnv1.MissingProof) {
	in = r.obs.LeaseLeft(hostID, r.policy.Wait(r.view)) + takeoverOverhead
	switch rule := r.stonith(hostID); {
	case rule != nil && (rule.Always || !leaseEnds):
		missing = tarnv1.MissingProof_MISSING_PROOF_STONITH
	case !leaseEnds:
		missing = tarnv1.MissingProof_MISSING_PROOF_ATTESTATION
	}
	return in, missing
}

// hostSilence returns the time since a host's last report or lease renewal, and whether its next
// report is overdue. A host that has not yet reported to this leader gets a longer timeout, unless the
// state has it as down.
func (r *round) hostSilence(hostID string) (since time.Duration, silent bool) {
	since = r.obs.Now.Sub(r.obs.LastSign(hostID))
	if r.obs.Hosts[hostID] != nil {
		return since, since > r.obs.ReportInterval+overdue
	}
	host, _ := r.view.Host(hostID)
	return since, since > r.obs.TTL || host.GetState() == tarnv1.HostState_HOST_STATE_DOWN
}

// asForced returns the share's facts as they would be if target were sealed for a forced promotion
// now. It returns s itself if target is already sealed.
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

// obstacles returns the flaws with which one dataset could not take over even by force.
func (r *round) obstacles(s *shareFacts, target *tarnv1.Replica) flaws {
	return r.ownFlaws(s, target) & r.promotionPurpose(s, true).bars()
}
