package reconcile

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/observe"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// objection describes the part of a loss that the consent does not cover.
type objection struct {
	// text completes a sentence that begins with "the promotion".
	text string
	// wider is the consent that would cover the whole loss; nil if no consent can.
	wider *tarnv1.Consent
	// attested is true if an operator has attested that the former owner's host is off.
	attested bool
}

// advice returns the command that gives the wider consent, or else another remedy. With an empty opID
// the command starts a new promotion.
func (o *objection) advice(replicaID, opID string) string {
	if o.wider == nil {
		return "Promote that replica, or delete the snapshot."
	}
	return "To agree to that: " + Repetition(replicaID, opID, o.wider, o.attested)
}

// objectionTo compares a loss with a consent. It returns nil if the consent covers the loss.
func (r *round) objectionTo(s *shareFacts, consent *tarnv1.Consent, loss *tarnv1.LossReport) *objection {
	o := &objection{wider: &tarnv1.Consent{}, attested: s.fencing.GetAttestation() != "" || s.fencing.GetPreparing().GetAttestation() != ""}
	if consent != nil {
		o.wider = proto.CloneOf(consent)
	}
	say := func(format string, args ...any) {
		if o.text == "" {
			o.text = fmt.Sprintf(format, args...)
		}
	}
	if head := consent.GetHeadGuid(); head != 0 && head != loss.GetKeptGuid() {
		say("would go on from snapshot %d, not from %d as agreed to", loss.GetKeptGuid(), head)
		o.wider.HeadGuid = loss.GetKeptGuid()
	}
	for _, lost := range loss.GetLostSnapshots() {
		if !lost.GetReplicated() {
			continue
		}
		if holder := r.replicaHolding(s, lost); holder != "" {
			return &objection{text: fmt.Sprintf("would lose snapshot %s (%s), which replica %s has", lost.GetSnapshotId(), lost.GetName(), holder)}
		}
		if !slices.Contains(consent.GetLostGuids(), lost.GetGuid()) {
			say("would lose snapshot %s (%s), which was on more than the old active replica", lost.GetSnapshotId(), lost.GetName())
			o.wider.LostGuids = append(o.wider.LostGuids, lost.GetGuid())
		}
	}
	limit, age := consent.GetMaxLoss(), r.lostTime(s, loss)
	if limit != nil && age > limit.AsDuration() && !raftfsm.NothingLost(loss) {
		say("would lose up to %s of changes and %d snapshots, more than the %s agreed to (max_loss)",
			age.Round(100*time.Millisecond), len(loss.GetLostSnapshots()), limit.AsDuration())
		o.wider.MaxLoss = durationpb.New((age + 5*time.Second).Truncate(time.Second))
	}
	if o.text == "" {
		return nil
	}
	return o
}

// lostTime returns the span of writes in a loss, computed as the state machine does.
func (r *round) lostTime(s *shareFacts, loss *tarnv1.LossReport) time.Duration {
	if s.fencing.GetSealed() {
		return raftfsm.LostTime(loss, s.fencing.GetStartedAt().AsTime())
	}
	return raftfsm.LostTime(loss, r.now)
}

// Objection returns which part of a forced promotion's loss the request's consent does not cover, and how to
// agree to it. It returns "" if the consent covers everything, or if the owner's host still reports,
// because nothing is lost then.
func Objection(policy Policy, view *raftfsm.View, observed *observe.Snapshot, target *tarnv1.Replica, req *tarnv1.PromoteReplicaRequest) string {
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now, batch: &raftv1.Transitions{}}
	share, ok := view.Share(target.GetShareId())
	if !ok {
		return ""
	}
	s := r.facts(share)
	forecast := r.foresee(s, target)
	if !forecast.Silent || forecast.Loss == nil {
		return ""
	}
	o := r.objectionTo(s, req.GetConsent(), forecast.Loss)
	if o == nil {
		return ""
	}
	o.attested = o.attested || req.GetAttestHostIsDown()
	return o.text + "; nothing was stopped. " + o.advice(target.GetId(), "")
}

// Repetition returns the shell command with which an operator gives this consent to a forced
// promotion.
func Repetition(replicaID, opID string, consent *tarnv1.Consent, attest bool) string {
	text := "tarn promote " + replicaID + " --force"
	if opID != "" {
		text += " --op-id " + opID
	}
	if consent.GetMaxLoss() != nil {
		text += " --max-loss " + consent.GetMaxLoss().AsDuration().String()
	}
	if consent.GetHeadGuid() != 0 {
		text += fmt.Sprint(" --from-snapshot ", consent.GetHeadGuid())
	}
	for _, guid := range consent.GetLostGuids() {
		text += fmt.Sprint(" --lose-snapshot ", guid)
	}
	if consent.GetNewest() {
		text += " --newest"
	}
	if attest {
		text += " --attest-host-is-down"
	}
	return text + " --reason WHY"
}
