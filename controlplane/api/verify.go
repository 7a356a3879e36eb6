package api

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/internal/cause"
	"tarn/internal/compared"
	"tarn/internal/release"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// searchPatience limits the searches for the files of one Verification. A host gives each a minute.
const searchPatience = 75 * time.Second

// VerifyReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) VerifyReplica(ctx context.Context, req *tarnv1.VerifyReplicaRequest) (*tarnv1.Replica, error) {
	v, r, err := s.copyToVerify(ctx, req.GetId())
	if err != nil {
		return nil, err
	}
	if reason, why := s.whyNotCompared(v, r); why != "" {
		return nil, gate.Refused(reason, "", "%s", why)
	}
	return s.proposeFor(ctx, r.GetId(), &raftv1.Command{Verb: &raftv1.Command_VerifyReplica{VerifyReplica: &raftv1.VerifyReplica{Id: r.GetId()}}})
}

// whyNotCompared returns the reason why the host of a copy would not answer an order at present, or "".
func (s *replicas) whyNotCompared(v *raftfsm.View, r *tarnv1.Replica) (tarnv1.RefusalReason, string) {
	share, _ := v.Share(r.GetShareId())
	owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
	for _, side := range []*tarnv1.Replica{r, owner} {
		switch host, _ := v.Host(side.GetHostId()); {
		case host.GetState() == tarnv1.HostState_HOST_STATE_DOWN:
			return cause.HostDown, "host " + host.GetName() + " is down, and a comparison reads both replicas; start it"
		case release.Of(host) < release.Comparing:
			return cause.NeedsUpgrade, "the agent of host " + host.GetName() + " cannot compare yet; upgrade it"
		}
	}
	see := "; see `tarn replica show " + r.GetId() + "`"
	switch report := s.Soft.FreshReport(r, time.Now()); {
	case report != nil && report.GetHeadGuid() == 0:
		return cause.NotInSync, "the copy has no data yet, or its pool is not imported" + see
	case r.GetStatus() == tarnv1.Status_STATUS_ERROR:
		return cause.NotInSync, "the copy has failed" + see
	}
	return 0, ""
}

func (s *replicas) copyToVerify(ctx context.Context, id string) (*raftfsm.View, *tarnv1.Replica, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err = cmp.Or(err, s.checkLeading()); err != nil {
		return nil, nil, err
	}
	r, err := gate.From(ctx).Replica(v, id)
	if err != nil {
		return nil, nil, err
	}
	if refusal := v.CheckVerifiable(r); refusal != nil {
		return nil, nil, refusal
	}
	return v, r, nil
}

// GetVerification implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) GetVerification(ctx context.Context, req *tarnv1.GetVerificationRequest) (*tarnv1.Verification, error) {
	v, r, err := s.copyToVerify(ctx, req.GetId())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, searchPatience)
	defer cancel()
	out := &tarnv1.Verification{}
	for _, part := range partsOf(v, r) {
		share, _ := v.Share(part.GetShareId())
		owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
		c := part.GetComparison()
		p := &tarnv1.VerifiedPart{
			ShareId: share.GetId(), Name: cmp.Or(share.GetName(), share.GetId()), ReplicaId: part.GetId(), Pending: part.GetVerifyOrderedAt() != nil,
			Comparison: c, Progress: s.Soft.FreshReport(part, time.Now()).GetComparing(), FormerSource: c.GetAt() != nil && c.GetSourceReplicaId() != owner.GetId(),
		}
		if p.GetPending() {
			_, p.Blocked = s.whyNotCompared(v, part)
		}
		if req.GetWithFiles() && len(c.GetObjects()) > 0 {
			question := &tarnv1.Inquiry_Paths{Paths: &tarnv1.PathsQuestion{ReplicaId: owner.GetId(), Objects: c.GetObjects()}}
			answer, _ := s.inquire(ctx, v, owner.GetHostId(), &tarnv1.Inquiry{Question: question}, durationpb.New(searchPatience)) // the result holds without names
			p.Files = answer.GetPaths().GetPaths()
		}
		out.Parts = append(out.Parts, p)
	}
	out.Parts = append(out.Parts, s.missingParts(v, r)...)
	return out, nil
}

// missingParts returns a part for each dataset that the copy of a group lacks, and that is not excluded.
func (s *replicas) missingParts(v *raftfsm.View, r *tarnv1.Replica) (out []*tarnv1.VerifiedPart) {
	const noCopy = "it has no copy there yet"
	group, _ := v.Share(r.GetShareId())
	for _, m := range v.MembersOf(group) {
		if owner, _ := v.Replica(m.GetFencing().GetOwnerReplicaId()); v.Beside(m, r) == nil && !raftfsm.IsGoing(owner) {
			out = append(out, &tarnv1.VerifiedPart{ShareId: m.GetId(), Name: m.GetName(), Blocked: noCopy})
		}
	}
	owner, _ := v.Replica(group.GetFencing().GetOwnerReplicaId())
	survey := s.Soft.FreshReport(owner, time.Now()).GetTree()
	for _, d := range survey.GetFound() {
		out = append(out, &tarnv1.VerifiedPart{Name: group.GetName() + "/" + d.GetName(), Blocked: noCopy})
	}
	for _, why := range survey.GetObstacles() {
		out = append(out, &tarnv1.VerifiedPart{Name: group.GetName(), Blocked: why})
	}
	return out
}

// partsOf returns a replica, and those of its members beside it that are not being removed.
func partsOf(v *raftfsm.View, r *tarnv1.Replica) []*tarnv1.Replica {
	share, _ := v.Share(r.GetShareId())
	all := []*tarnv1.Replica{r}
	for _, m := range v.MembersOf(share) {
		if beside := v.Beside(m, r); beside != nil && !raftfsm.IsGoing(beside) {
			all = append(all, beside)
		}
	}
	return all
}

// shownComparison returns the comparison of a replica for a response. That of a group is the worst among its members'.
func shownComparison(v *raftfsm.View, who gate.Caller, r *tarnv1.Replica) *tarnv1.Comparison {
	var all []*tarnv1.Comparison
	for _, part := range partsOf(v, r) {
		all = append(all, part.GetComparison())
	}
	out := proto.CloneOf(compared.Worst(all))
	if out.GetObstacle() != nil && !who.IsOperator() {
		out.Obstacle.Text = ""
	}
	return out
}
