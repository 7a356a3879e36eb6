package api

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ListDivergentCopies implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) ListDivergentCopies(ctx context.Context, req *tarnv1.ListDivergentCopiesRequest) (*tarnv1.ListDivergentCopiesResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	if err := checkCopyFilters(v, who, req); err != nil {
		return nil, err
	}
	wanted := func(c *tarnv1.DivergentCopy) bool {
		share, _ := v.Share(c.GetShareId())
		c.GroupId = cmp.Or(share.GetGroupId(), c.GetGroupId())
		root, _ := v.Replica(req.GetReplicaId())
		beside := c.GetGroupId() != "" && root.GetShareId() == c.GetGroupId() && root.GetHost() == c.GetHost()
		return (matches(req.GetShareId(), c.GetShareId()) || req.GetShareId() == c.GetGroupId()) && (matches(req.GetReplicaId(), c.GetReplicaId()) || beside)
	}
	named := req.GetShareId() != "" || req.GetReplicaId() != ""
	out := &tarnv1.ListDivergentCopiesResponse{}
	for c := range s.copies(v, who, req.GetAllProjects() || named && who.IsOperator()) {
		if wanted(c) {
			out.DivergentCopies = append(out.DivergentCopies, redactCopy(who, c))
		}
	}
	slices.SortFunc(out.DivergentCopies, func(a, b *tarnv1.DivergentCopy) int {
		return cmp.Or(a.GetCreatedAt().AsTime().Compare(b.GetCreatedAt().AsTime()), cmp.Compare(a.GetGuid(), b.GetGuid()))
	})
	if who.IsOperator() {
		out.SilentHosts = s.unreportedHosts(v)
	}
	return out, nil
}

// checkCopyFilters returns NotFound if the request filters by a share or replica that the caller
// cannot see. Operators are exempt, because a deleted share or replica may have left copies behind.
func checkCopyFilters(v *raftfsm.View, who gate.Caller, req *tarnv1.ListDivergentCopiesRequest) error {
	if who.IsOperator() {
		return nil
	}
	if id := req.GetShareId(); id != "" {
		if _, err := who.Share(v, id); err != nil {
			return err
		}
	}
	if id := req.GetReplicaId(); id != "" {
		if _, err := who.Replica(v, id); err != nil {
			return err
		}
	}
	return nil
}

// copies iterates over the divergent copies of the replicas in the caller's project. With all, it
// covers every project that the caller may see, and for operators also the copies of deleted replicas.
func (s *replicas) copies(v *raftfsm.View, who gate.Caller, all bool) iter.Seq[*tarnv1.DivergentCopy] {
	return func(yield func(*tarnv1.DivergentCopy) bool) {
		for r := range replicasIn(v, who, &tarnv1.ListReplicasRequest{AllProjects: all}) {
			if !who.MayWrite(r.GetProjectId()) {
				continue
			}
			for _, c := range s.copiesOf(v, r) {
				if !yield(c) {
					return
				}
			}
		}
		if !all || !who.IsOperator() {
			return
		}
		for h := range v.Hosts() {
			for _, c := range s.orphanedOn(v, h) {
				if !yield(c) {
					return
				}
			}
		}
	}
}

// copiesOf returns a replica's divergent copies, with the sizes from its host's last report.
func (s *replicas) copiesOf(v *raftfsm.View, r *tarnv1.Replica) []*tarnv1.DivergentCopy {
	if len(r.GetDivergentCopies()) == 0 {
		return nil
	}
	used := map[uint64]int64{}
	for _, c := range s.Soft.Copies(r.GetId()) {
		used[c.GetGuid()] = c.GetUsedBytes()
	}
	h, _ := v.Host(r.GetHostId())
	var list []*tarnv1.DivergentCopy
	for _, stored := range r.GetDivergentCopies() {
		c := proto.CloneOf(stored)
		c.ShareId, c.ReplicaId, c.HostId, c.Host = r.GetShareId(), r.GetId(), r.GetHostId(), r.GetHost()
		if n, ok := used[c.GetGuid()]; ok {
			c.UsedBytes = n
		}
		list = append(list, s.withPurgeOrder(h, c))
	}
	return list
}

// orphanedOn returns the divergent copies on h whose replica is no longer on that host.
func (s *replicas) orphanedOn(v *raftfsm.View, h *tarnv1.Host) []*tarnv1.DivergentCopy {
	seen, ok := s.Soft.Host(h.GetId())
	if !ok {
		return nil
	}
	var list []*tarnv1.DivergentCopy
	for _, told := range seen.Orphaned {
		if r, ok := v.Replica(told.GetReplicaId()); ok && r.GetHostId() == h.GetId() {
			continue // the host has not received this replica's assignment yet
		}
		c := proto.CloneOf(told)
		c.HostId, c.Host, c.Orphaned = h.GetId(), h.GetName()+"@"+h.GetBackend()+"#"+poolOf(c.GetDataset()), true
		list = append(list, s.withPurgeOrder(h, c))
	}
	return list
}

// withPurgeOrder sets c.Purge to the pending order for the copy, if there is one, including the last
// error that the host reported for it. It returns c.
func (s *replicas) withPurgeOrder(h *tarnv1.Host, c *tarnv1.DivergentCopy) *tarnv1.DivergentCopy {
	for _, o := range h.GetPurges() {
		if o.GetGuid() != c.GetGuid() {
			continue
		}
		c.Purge = proto.CloneOf(o)
		seen, ok := s.Soft.Host(h.GetId())
		for i := 0; ok && i < len(seen.Purges); i++ {
			if seen.Purges[i].GetGuid() == o.GetGuid() {
				c.Purge.Error = seen.Purges[i].GetError()
			}
		}
	}
	return c
}

// unreportedHosts returns the sorted names of the hosts that have not yet reported their orphaned data
// to this leader.
func (s *replicas) unreportedHosts(v *raftfsm.View) []string {
	var names []string
	for h := range v.Hosts() {
		if seen, ok := s.Soft.Host(h.GetId()); !ok || !seen.OrphansTold || hasOutdatedOrphans(v, h, seen.OrphansAt) {
			names = append(names, h.GetName())
		}
	}
	slices.Sort(names)
	return names
}

// hasOutdatedOrphans reports whether the assignments of a host that is being replaced have changed since it looked for orphans.
// lookedAt is 0 for an agent that does not say when.
func hasOutdatedOrphans(v *raftfsm.View, h *tarnv1.Host, lookedAt uint64) bool {
	revision, _ := v.HostRevision(h.GetId())
	return h.GetDrainTarget() != nil && !h.GetOffsite() && lookedAt != 0 && lookedAt < revision
}

func poolOf(dataset string) string {
	for i := range len(dataset) {
		if dataset[i] == '/' {
			return dataset[:i]
		}
	}
	return dataset
}

// redactCopy removes the names of hosts and datasets from c, unless the caller is an operator.
func redactCopy(who gate.Caller, c *tarnv1.DivergentCopy) *tarnv1.DivergentCopy {
	if who.IsOperator() {
		return c
	}
	c.Dataset, c.FormerDataset, c.HostId, c.Host = "", "", "", ""
	if c.Purge != nil {
		c.Purge = &tarnv1.PurgeOrder{Guid: c.GetGuid(), RequestedAt: c.Purge.GetRequestedAt(), Reason: c.Purge.GetReason()}
	}
	return c
}

// copyOf returns the divergent copy with the given GUID. It fails if two hosts have one and hostID
// does not choose.
func (s *replicas) copyOf(v *raftfsm.View, who gate.Caller, guid uint64, hostID string) (*tarnv1.DivergentCopy, error) {
	var found *tarnv1.DivergentCopy
	for c := range s.copies(v, who, who.IsOperator()) {
		if c.GetGuid() != guid || !matches(hostID, c.GetHostId()) {
			continue
		}
		if found != nil && found.GetHostId() != c.GetHostId() {
			return nil, gate.Refused(cause.Conflict, "host_id", "hosts %s and %s both have a copy of that GUID; say which", found.GetHostId(), c.GetHostId())
		}
		found = c
	}
	if found != nil {
		return found, nil
	}
	err := &raftfsm.Error{Code: raftfsm.NotFound, Field: "guid", Message: "no divergent copy of that GUID is known"}
	if who.IsOperator() && len(s.unreportedHosts(v)) > 0 {
		err.Message += "; not all hosts have told yet what they have of replicas that are gone"
	}
	return nil, err
}

// GetDivergentCopy implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) GetDivergentCopy(ctx context.Context, req *tarnv1.GetDivergentCopyRequest) (*tarnv1.DivergentDetail, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	known, err := s.copyOf(v, who, req.GetGuid(), req.GetHostId())
	if err != nil {
		return nil, err
	}
	answer, err := s.inquire(ctx, v, known.GetHostId(), &tarnv1.Inquiry{Question: &tarnv1.Inquiry_Divergent{
		Divergent: &tarnv1.DivergentQuestion{Guid: req.GetGuid()},
	}}, req.GetMaxWait())
	if err != nil && !who.IsOperator() {
		err = errors.New("the copy's host gave no answer; ask the operator")
	}
	if err == nil && answer.GetDivergent() == nil {
		err = errors.New(wrongAnswer)
	}
	if err != nil {
		return nil, connect.NewError(connect.CodeDeadlineExceeded, err)
	}
	out := proto.CloneOf(answer.GetDivergent())
	known.UsedBytes, known.BaseGuid = out.GetCopy().GetUsedBytes(), out.GetCopy().GetBaseGuid()
	out.Copy = redactCopy(who, known)
	if !who.IsOperator() {
		out.Origin, out.Reading = "", nil
		for _, snap := range out.GetSnapshots() {
			snap.Holds, snap.Clones = nil, nil
		}
	}
	return out, nil
}

// PurgeDivergentCopy implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) PurgeDivergentCopy(ctx context.Context, req *tarnv1.PurgeDivergentCopyRequest) (*tarnv1.DivergentCopy, error) {
	who := gate.From(ctx)
	var c *tarnv1.DivergentCopy
	order, err := record[*tarnv1.PurgeOrder](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		var err error
		if c, err = s.copyOf(v, who, req.GetGuid(), req.GetHostId()); err != nil {
			return nil, err
		}
		return &raftv1.Command{Verb: &raftv1.Command_PurgeDivergentCopy{PurgeDivergentCopy: &raftv1.PurgeDivergentCopy{
			Order: &tarnv1.PurgeOrder{
				HostId: c.GetHostId(), Guid: c.GetGuid(), Dataset: c.GetDataset(), ShareId: c.GetShareId(),
				ReplicaId: c.GetReplicaId(), Epoch: c.GetEpoch(), Reason: req.GetReason(),
			},
		}}}, nil
	}))
	if err != nil {
		return nil, err
	}
	if c == nil { // A retry: the command was not built again, and the copy may be gone.
		c = &tarnv1.DivergentCopy{HostId: order.GetHostId(), Guid: order.GetGuid(), Dataset: order.GetDataset(), ShareId: order.GetShareId(), ReplicaId: order.GetReplicaId()}
	}
	c.Purge = order
	s.Logger.Warn("a divergent copy may be destroyed", "by", who.Actor(), "host", c.GetHost(), "dataset", c.GetDataset(), "guid", c.GetGuid(),
		"reason", req.GetReason())
	return redactCopy(who, c), nil
}
