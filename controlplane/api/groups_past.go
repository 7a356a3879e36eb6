package api

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/controlplane/assignment"
	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
	"tarn/controlplane/schedule"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// The members of a group take their snapshots when they change, so each has its own state at a given time.

const (
	// maxAskedMembers limits the members whose hosts one request asks for their states, and askedAtOnce the
	// concurrent questions.
	maxAskedMembers = 1000
	askedAtOnce     = 16
	// maxGroupStates limits the states in the history of a group.
	maxGroupStates = 4096
	// snapshotSlack is how long after it was due a member's first snapshot may be taken.
	snapshotSlack = 10 * time.Second
)

// eachMember calls ask for the members of a group concurrently, and returns the results that are not nil, in the
// members' order. The first error is refused in its member's name.
func eachMember[T any](ctx context.Context, v *raftfsm.View, group *tarnv1.Share, ask func(context.Context, *tarnv1.Share) (*T, error)) ([]*T, error) {
	members := v.MembersOf(group)
	if len(members) > maxAskedMembers {
		return nil, gate.Refused(cause.Limit, "id", "the group has %d members, and the past of at most %d is looked up at once; name one member, or a snapshot of the group", len(members), maxAskedMembers)
	}
	all := make([]*T, len(members))
	asking, ctx := errgroup.WithContext(ctx)
	asking.SetLimit(askedAtOnce)
	for i, m := range members {
		asking.Go(func() (err error) {
			if all[i], err = ask(ctx, m); err != nil {
				return refuseForMember(m, err)
			}
			return nil
		})
	}
	err := asking.Wait()
	return slices.DeleteFunc(all, func(one *T) bool { return one == nil }), err
}

// refuseForMember returns a member's error as that of its group. A refusal that passes by itself keeps its kind.
func refuseForMember(m *tarnv1.Share, err error) error {
	if no, ok := errors.AsType[*raftfsm.Error](err); ok && (no.Reason == cause.Busy || no.Code == raftfsm.Aborted) {
		return err
	}
	return gate.Refused(cause.NoSuchState, "at", "member %s: %s", problem.QuotedName(m), violationsOf(err)[0].GetRule())
}

// joinedLater reports whether h is the history of a member that has no state at the time because it was none yet.
func (h *history) joinedLater() bool {
	_, err := h.newest()
	unanswered := len(h.replicas) > 0 && h.replicas[0].failure != ""
	return err != nil && !unanswered &&
		h.share.GetCreatedAt().AsTime().Add(assignment.Cadence(h.share)+snapshotSlack).After(h.at.AsTime())
}

// planMemberReverts returns RevertShare.members.
func (c *core) planMemberReverts(ctx context.Context, v *raftfsm.View, group *tarnv1.Share, when gate.When) ([]*raftv1.RevertShare, error) {
	all, err := eachMember(ctx, v, group, func(ctx context.Context, m *tarnv1.Share) (*raftv1.RevertShare, error) {
		past := c.finder(ctx, m.GetId(), when)
		if h, err := past(); err != nil || h.joinedLater() {
			return nil, err
		}
		return planRevert(v, &tarnv1.RevertShareRequest{Id: m.GetId()}, past, c.finder(ctx, m.GetId(), allStates))
	})
	slices.SortFunc(all, func(a, b *raftv1.RevertShare) int { return strings.Compare(a.GetId(), b.GetId()) })
	return all, err
}

// cloneGroup makes a planned clone of a group's share a group, with a clone of each member. It does nothing for
// other new shares.
func (c *core) cloneGroup(ctx context.Context, v *raftfsm.View, req *tarnv1.CreateShareRequest, verb *raftv1.CreateShare, place *schedule.Request) (err error) {
	snap, _ := v.Snapshot(req.GetSnapshotId())
	group, _ := v.Share(cmp.Or(req.GetFromShareId(), snap.GetShareId()))
	if group.GetTree() == nil {
		return nil
	}
	all := activeFirst(v, group)
	i := slices.IndexFunc(all, func(r *tarnv1.Replica) bool {
		on := slices.Contains(place.SnapshotPools, schedule.PoolRef{HostID: r.GetHostId(), Pool: r.GetPool()})
		return on && matches(req.GetAvailabilityZone(), r.GetAvailabilityZone()) && onHost(r.GetHost(), r.GetHostId(), req.GetOnlyHost())
	})
	if i < 0 {
		return gate.Refused(cause.NoPlace, "availability_zone", "the group has no such replica there, and a clone is made beside a replica; `tarn replica list --share %s` shows where they are", group.GetId())
	}
	place.OnlyHost, place.InPlace = all[i].GetHost(), true
	verb.Share.InPlace, verb.Share.Tree = true, &tarnv1.Tree{OwnPaths: true}
	verb.Replica.Dataset = path.Join(all[i].GetPool(), raftfsm.PastDir, req.GetId()[len(req.GetId())-12:])
	locked := encryptedParts(v, group)
	if snap != nil {
		verb.MemberOrigins, err = snapshotOrigins(v, snap, all[i], locked)
		return err
	}
	verb.MemberOrigins, err = eachMember(ctx, v, group, func(ctx context.Context, m *tarnv1.Share) (*tarnv1.ShareOrigin, error) {
		if locked(m) {
			return nil, nil
		}
		return c.memberOrigin(ctx, m, v.Beside(m, all[i]), req)
	})
	return cmp.Or(err, checkSameEpoch(c.State.View(), append(v.MembersOf(group), group)...))
}

// encryptedParts returns a function that reports whether a member is encrypted, or below one that is. A clone leaves
// those out, because it cannot have a key of its own.
func encryptedParts(v *raftfsm.View, group *tarnv1.Share) func(*tarnv1.Share) bool {
	roots := slices.DeleteFunc(v.MembersOf(group), func(m *tarnv1.Share) bool { return !extraspec.Encrypted(m.GetExtraSpecs()) })
	return func(m *tarnv1.Share) bool {
		return slices.ContainsFunc(roots, func(root *tarnv1.Share) bool {
			return strings.HasPrefix(m.GetMemberName()+"/", root.GetMemberName()+"/")
		})
	}
}

// memberOrigin returns the state at a time of a member's replica r, which may be nil, or nil if it was no member then.
func (c *core) memberOrigin(ctx context.Context, m *tarnv1.Share, r *tarnv1.Replica, when gate.When) (*tarnv1.ShareOrigin, error) {
	h, err := c.finder(ctx, m.GetId(), when)()
	if err != nil {
		return nil, err
	}
	if h = h.only(func(s replicaStates) bool { return s.GetId() == r.GetId() }); h.joinedLater() {
		return nil, nil
	}
	state, err := h.newest()
	return &tarnv1.ShareOrigin{ShareId: m.GetId(), Guid: state.GetGuid(), TakenAt: state.GetTakenAt()}, err
}

// snapshotOrigins returns the members' parts of a group's snapshot, beside the replica root.
func snapshotOrigins(v *raftfsm.View, whole *tarnv1.Snapshot, root *tarnv1.Replica, leftOut func(*tarnv1.Share) bool) (all []*tarnv1.ShareOrigin, _ error) {
	for _, snap := range v.MemberSnapshots(whole) {
		m, _ := v.Share(snap.GetShareId())
		if leftOut(m) {
			continue
		}
		if here, _ := v.InstanceOn(snap.GetId(), v.Beside(m, root).GetId()); here.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			return nil, gate.Refused(cause.NoSuchState, "snapshot_id", "member %s does not have the snapshot there; `tarn group show %s` says why", problem.QuotedName(m), m.GetGroupId())
		}
		all = append(all, &tarnv1.ShareOrigin{ShareId: m.GetId(), Guid: snap.GetGuid(), TakenAt: snap.GetTakenAt()})
	}
	return all, nil
}

// addMemberStates adds the states of a group's members to its history, under the ids of the group's replicas.
func (s *shares) addMemberStates(ctx context.Context, group *tarnv1.Share, req *tarnv1.GetShareHistoryRequest, out *tarnv1.ShareHistory) error {
	v := s.State.View()
	members, err := eachMember(ctx, v, group, func(ctx context.Context, m *tarnv1.Share) (*history, error) {
		return s.askHistory(ctx, m.GetId(), req, req.GetMaxWait(), true)
	})
	if len(members) == 0 || err != nil {
		return err
	}
	if group.GetTree().GetContainer() {
		out.States = nil
	}
	for _, h := range members {
		own := &tarnv1.ShareHistory{ShareId: h.share.GetId(), States: h.states()}
		if newest, err := h.newest(); h.at != nil && err == nil {
			own.States = []*tarnv1.HistoryState{newest}
		} else if h.at != nil {
			continue
		}
		nameSnapshots(v, own)
		out.States = append(out.States, asGroupStates(v, h, own.GetStates())...)
		noteFailures(v, h, out.GetReplicas())
	}
	slices.SortStableFunc(out.States, byTakenAt)
	omitted := max(0, len(out.States)-maxGroupStates)
	for _, r := range out.GetReplicas() {
		r.Omitted += int32(omitted)
	}
	out.States = out.States[omitted:]
	return nil
}

func asGroupStates(v *raftfsm.View, member *history, states []*tarnv1.HistoryState) []*tarnv1.HistoryState {
	for _, state := range states {
		snap, _ := v.Snapshot(state.GetSnapshotId())
		state.Member, state.SnapshotId = member.share.GetName(), cmp.Or(snap.GetGroupSnapshotId(), state.GetSnapshotId())
		for i, id := range state.GetReplicaIds() {
			r, _ := v.Replica(id)
			state.ReplicaIds[i] = v.Promotable(r)
		}
	}
	return states
}

// noteFailures records in the sources of a group's history that a member's states are unknown.
func noteFailures(v *raftfsm.View, member *history, sources []*tarnv1.HistorySource) {
	for _, r := range member.replicas {
		for _, source := range sources {
			if r.failure != "" && source.GetError() == "" && source.GetReplicaId() == v.Promotable(r.Replica) {
				source.Error = "member " + problem.QuotedName(member.share) + ": " + r.failure
			}
		}
	}
}

// withoutContainers returns a tree without the field that is only for agents.
func withoutContainers(t *tarnv1.Tree) *tarnv1.Tree {
	if t == nil {
		return nil
	}
	return &tarnv1.Tree{Exclude: t.GetExclude(), Container: t.GetContainer(), OwnPaths: t.GetOwnPaths()}
}

// maxSnapshotBytes limits the names in one zfs command. A member needs snapshotBytes besides its name.
const maxSnapshotBytes, snapshotBytes = 960 << 10, 56

// checkGroupSnapshot refuses a snapshot of a group whose names do not fit into one zfs command.
func checkGroupSnapshot(v *raftfsm.View, group *tarnv1.Share) error {
	owner, _ := v.Replica(group.GetFencing().GetOwnerReplicaId())
	total := len(owner.GetDataset()) + 4*snapshotBytes
	for _, m := range v.MembersOf(group) {
		total += len(v.Beside(m, owner).GetDataset()) + snapshotBytes
	}
	if total > maxSnapshotBytes {
		return gate.Refused(cause.Limit, "share_id", "the names of the group's datasets are too long for one zfs command; run `tarn snapshot create MEMBER` for single members")
	}
	return nil
}
