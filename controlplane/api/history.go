package api

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// noAnswer replaces a host's error message for callers who are not operators.
const noAnswer = "the replica's host gave no answer; ask the operator"

// clockSlack is how far a caller's "now" may be ahead of this node's clock.
const clockSlack = time.Minute

// history holds the states of a share as reported by the hosts of its replicas.
type history struct {
	share *tarnv1.Share
	// replicas has the active replica first.
	replicas []replicaStates
	// at is the time that the hosts were asked for; nil for all states.
	at *timestamppb.Timestamp
	// consistent means that they were asked only for the states of `tarn mark`.
	consistent bool
	// reverting means that a revert of the share, or of a dataset above it, ran when they were asked.
	reverting bool
}

// allStates asks for a whole history.
var allStates gate.When = &tarnv1.HistoryQuestion{}

type replicaStates struct {
	*tarnv1.Replica
	answer *tarnv1.HistoryAnswer
	// failure says why there is no answer.
	failure string
	// unreverted means that the replica had yet to follow the share's last revert.
	unreverted bool
}

// activeFirst returns the replicas of a share, with the active one first.
func activeFirst(v *raftfsm.View, share *tarnv1.Share) []*tarnv1.Replica {
	all := v.ReplicasOfShare(share.GetId())
	if i := slices.IndexFunc(all, func(r *tarnv1.Replica) bool { return r.GetId() == share.GetFencing().GetOwnerReplicaId() }); i > 0 {
		return slices.Concat(all[i:i+1], all[:i], all[i+1:])
	}
	return all
}

// askHistory queries the hosts of all replicas concurrently for their states: all of them, or with a time
// only the one at that time. A host's failure is recorded in the result. Off-site hosts are asked only with offsite.
func (c *core) askHistory(ctx context.Context, shareID string, when gate.When, wait *durationpb.Duration, offsite bool) (*history, error) {
	at := when.GetAt()
	if now := time.Now(); at != nil && at.AsTime().After(now.Add(clockSlack)) {
		return nil, gate.Invalid("at", "is %s, in the future: it is %s now", stamp(at), stamp(timestamppb.New(now)))
	}
	v, err := c.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	h := &history{at: at, consistent: when.GetConsistent()}
	if h.share, err = gate.From(ctx).Share(v, shareID); err != nil {
		return nil, err
	}
	if refusal := v.CheckMethod("GetShareHistory", "id", h.share); refusal != nil {
		return nil, refusal
	}
	h.reverting = isReverting(v, h.share)
	if at != nil && h.share.GetTree().GetContainer() { // its empty dataset is the same at any time
		h.at, h.consistent = timestamppb.New(time.Now().Add(clockSlack)), false
	}
	for _, r := range activeFirst(v, h.share) {
		if r.GetStatus() != tarnv1.Status_STATUS_DELETING && !raftfsm.Unmanaging(r.GetStatus()) && (offsite || !raftfsm.IsOffsite(r)) {
			h.replicas = append(h.replicas, replicaStates{Replica: r, unreverted: c.isUnreverted(h.share, r)})
		}
	}
	var asking sync.WaitGroup
	for i := range h.replicas {
		asking.Go(func() { c.askStates(ctx, v, &h.replicas[i], h, wait) })
	}
	asking.Wait()
	return h, nil
}

func (c *core) askStates(ctx context.Context, v *raftfsm.View, r *replicaStates, h *history, wait *durationpb.Duration) {
	answer, err := c.inquire(ctx, v, r.GetHostId(), &tarnv1.Inquiry{Question: &tarnv1.Inquiry_History{
		History: &tarnv1.HistoryQuestion{ReplicaId: r.GetId(), At: h.at, Now: timestamppb.Now(), Consistent: h.consistent},
	}}, wait)
	switch r.answer = proto.CloneOf(answer.GetHistory()); {
	case r.answer != nil:
	case !gate.From(ctx).IsOperator():
		r.failure = noAnswer
	case err != nil:
		r.failure = err.Error()
	default:
		r.failure = wrongAnswer
	}
	for _, state := range r.answer.GetStates() {
		state.ReplicaIds, state.SnapshotId, state.SnapshotName = nil, "", ""
	}
}

// states merges the hosts' answers into one list, oldest first.
func (h *history) states() []*tarnv1.HistoryState {
	var all []*tarnv1.HistoryState
	byGUID := map[uint64]*tarnv1.HistoryState{}
	for _, r := range h.replicas {
		for _, s := range r.answer.GetStates() {
			if byGUID[s.GetGuid()] == nil {
				byGUID[s.GetGuid()] = proto.CloneOf(s)
				all = append(all, byGUID[s.GetGuid()])
			}
			byGUID[s.GetGuid()].ReplicaIds = append(byGUID[s.GetGuid()].ReplicaIds, r.GetId())
		}
	}
	slices.SortStableFunc(all, byTakenAt)
	return slices.DeleteFunc(all, func(s *tarnv1.HistoryState) bool { // omit another tool's snapshots of a copy: they repeat a state
		return s.GetMaker() == tarnv1.StateMaker_STATE_MAKER_OTHER_TOOL && s.GetChangedBytes() == 0 && s.GetReplicaIds()[0] != h.share.GetFencing().GetOwnerReplicaId()
	})
}

func byTakenAt(a, b *tarnv1.HistoryState) int {
	return a.GetTakenAt().AsTime().Compare(b.GetTakenAt().AsTime())
}

// only returns the history restricted to the replicas that keep accepts.
func (h *history) only(keep func(replicaStates) bool) *history {
	part := *h
	part.replicas = slices.DeleteFunc(slices.Clone(h.replicas), func(r replicaStates) bool { return !keep(r) })
	return &part
}

// newest returns the newest state at or before the time that was asked for. Among states of one second
// it prefers the active replica's.
func (h *history) newest() (*tarnv1.HistoryState, error) {
	all := h.states()
	early := slices.DeleteFunc(slices.Clone(all), func(s *tarnv1.HistoryState) bool { return s.GetTakenAt().AsTime().After(h.at.AsTime()) })
	if len(early) > 0 {
		return slices.MaxFunc(early, byTakenAt), nil
	}
	var unknown string
	for _, r := range h.replicas {
		if r.failure != "" {
			unknown += "; the states of replica " + r.GetId() + " are unknown: " + r.failure
		}
	}
	if h.consistent {
		return nil, gate.Refused(cause.NoSuchState, "at", "`tarn mark` has taken no state that is kept and as old as %s%s; `tarn history %s --consistent` lists its states", stamp(h.at), unknown, h.share.GetId())
	}
	if len(all) == 0 {
		return nil, gate.Refused(cause.NoSuchState, "at", "no state of the share was found%s", unknown)
	}
	return nil, gate.Refused(cause.NoSuchState, "at", "%s is before the oldest state, which is of %s%s; `tarn share history %s` lists the states",
		stamp(h.at), stamp(all[0].GetTakenAt()), unknown, h.share.GetId())
}

func stamp(t *timestamppb.Timestamp) string { return t.AsTime().Format(time.RFC3339) }

// GetShareHistory implements tarnv1connect.ShareServiceHandler.
func (s *shares) GetShareHistory(ctx context.Context, req *tarnv1.GetShareHistoryRequest) (*tarnv1.ShareHistory, error) {
	h, err := s.askHistory(ctx, req.GetId(), req, req.GetMaxWait(), true)
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ShareHistory{ShareId: req.GetId(), States: h.states(), HeldOrders: s.heldOrdersOf(s.State.View(), gate.From(ctx), h.share.GetId())}
	if h.at != nil {
		state, err := h.newest()
		if err != nil {
			return nil, err
		}
		out.States = []*tarnv1.HistoryState{state}
	}
	nameSnapshots(s.State.View(), out)
	for _, r := range h.replicas {
		source := &tarnv1.HistorySource{ReplicaId: r.GetId(), AvailabilityZone: r.GetAvailabilityZone(), Error: r.failure}
		if gate.From(ctx).IsOperator() {
			source.Host = r.GetHost()
		}
		if h.at == nil {
			source.Omitted = r.answer.GetTotal() - int32(len(r.answer.GetStates()))
		}
		out.Replicas = append(out.Replicas, source)
	}
	return out, s.addMemberStates(ctx, h.share, req, out)
}

// nameSnapshots marks the states that are users' snapshots.
func nameSnapshots(v *raftfsm.View, h *tarnv1.ShareHistory) {
	byGUID := map[uint64]*tarnv1.Snapshot{}
	for snap := range v.SnapshotsOfShare(h.GetShareId()) {
		byGUID[snap.GetGuid()] = snap
	}
	for _, state := range h.GetStates() {
		if snap, ok := byGUID[state.GetGuid()]; ok && !snap.GetDeleting() {
			state.Maker, state.SnapshotId, state.SnapshotName = tarnv1.StateMaker_STATE_MAKER_USER, snap.GetId(), snap.GetName()
		}
	}
}

// histories returns each replica's retention policy and the extent of its history, from the last
// reports.
func (c *core) histories(v *raftfsm.View, who gate.Caller, share *tarnv1.Share) (all []*tarnv1.ReplicaHistory) {
	if !who.MayWrite(share.GetProjectId()) || raftfsm.Mirrored(share) {
		return nil
	}
	for _, r := range activeFirst(v, share) {
		h := &tarnv1.ReplicaHistory{ReplicaId: r.GetId(), AvailabilityZone: r.GetAvailabilityZone(), Keep: extraspec.KeepText(share, r)}
		if extraspec.HasOffsiteDefault(r) {
			h.Keep = extraspec.OffsiteKeepFor(extraspec.KeepText(share, nil))
		}
		for _, former := range r.GetFormerKeeps() {
			if time.Now().Before(former.GetUntil().AsTime()) && (former.GetKeptEarlier() || extraspec.Shorter(former.GetKeep(), h.GetKeep())) {
				h.FormerKeeps = append(h.FormerKeeps, former)
			}
		}
		h.MemberPolicies, h.Comparison = memberPolicies(v, share, r), shownComparison(v, who, r)
		if c.checkLeading() == nil {
			h.Extent, h.KeyMissing = c.extent(v, share, r), c.lacksKey(v, share, r)
		}
		if who.IsOperator() {
			h.Host = r.GetHost()
		}
		all = append(all, h)
	}
	return all
}

// memberPolicies returns the policies that the members of a group have of their own, beside its replica r.
func memberPolicies(v *raftfsm.View, group *tarnv1.Share, r *tarnv1.Replica) (all []*tarnv1.MemberPolicy) {
	for _, m := range v.MembersOf(group) {
		beside := v.Beside(m, r)
		if apart := raftfsm.KeepsApart(beside, v.BesideAbove(m, r)); apart || beside != nil && beside.GetKeep() == "" && raftfsm.HasOwnPolicy(m) {
			all = append(all, &tarnv1.MemberPolicy{
				Name: m.GetName(), Keep: extraspec.KeepText(m, beside), OfReplica: apart,
			})
		}
	}
	return all
}

// lacksKey reports whether the host of a replica has no key for it, or for a member of its group. An off-site
// host needs none.
func (c *core) lacksKey(v *raftfsm.View, share *tarnv1.Share, r *tarnv1.Replica) bool {
	missing := func(s *tarnv1.Share) bool {
		return c.Soft.Observation(v.Beside(s, r).GetId(), time.Now()).GetKeyState() == tarnv1.KeyState_KEY_STATE_MISSING
	}
	return !raftfsm.IsOffsite(r) && (missing(share) || slices.ContainsFunc(v.MembersOf(share), missing))
}

// extent returns the extent of a replica's history. For a group, the states that wait include the members'.
func (c *core) extent(v *raftfsm.View, share *tarnv1.Share, r *tarnv1.Replica) *tarnv1.HistoryExtent {
	e := proto.CloneOf(c.Soft.Observation(r.GetId(), time.Now()).GetHistory())
	if e == nil || len(r.GetFormerKeeps()) == 0 {
		return e
	}
	for _, m := range v.MembersOf(share) {
		e.WaitingStates += c.Soft.Observation(v.Beside(m, r).GetId(), time.Now()).GetHistory().GetWaitingStates()
	}
	return e
}
