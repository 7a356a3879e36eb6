package api

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/assignment"
	"tarn/controlplane/gate"
	"tarn/controlplane/workflow"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// copiesPatience is how long a host may take to list its copies.
const copiesPatience = 2 * time.Minute

// recovery is one call of RecoverShares.
type recovery struct {
	*replicas
	v        *raftfsm.View
	req      *tarnv1.RecoverSharesRequest
	from, to *tarnv1.Host
	// fromPool and toPool are empty unless the request names them.
	fromPool, toPool string
	// copies are those of the host from, the best of each share first.
	copies []*tarnv1.StoredCopy
}

// RecoverShares implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) RecoverShares(ctx context.Context, req *tarnv1.RecoverSharesRequest) (*tarnv1.Recovery, error) {
	r, err := s.newRecovery(ctx, req)
	if err != nil {
		return nil, err
	}
	out := &tarnv1.Recovery{}
	if out.AbsentPools, err = r.listCopies(ctx); err != nil {
		return nil, err
	}
	items, err := r.choose()
	for i := 0; err == nil && i < len(items); i++ {
		r.examine(ctx, items[i])
		if out.Shares = append(out.Shares, items[i].RecoveredShare); !req.GetDryRun() && items[i].GetObstacle() == "" {
			err = r.begin(ctx, items[i])
		}
	}
	if err != nil {
		return nil, err
	}
	out.Left = r.leftBehind(items)
	return out, nil
}

func (s *replicas) newRecovery(ctx context.Context, req *tarnv1.RecoverSharesRequest) (r *recovery, err error) {
	r = &recovery{replicas: s, req: req}
	if r.v, err = s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE); cmp.Or(err, s.checkLeading()) != nil {
		return nil, cmp.Or(err, s.checkLeading())
	}
	if r.from, r.fromPool, err = upHost(r.v, req.GetFromHost()); err != nil {
		return nil, err
	}
	if r.to, r.toPool, err = upHost(r.v, req.GetToHost()); err != nil {
		return nil, err
	}
	intoPool, _, _ := strings.Cut(req.GetInto(), "/")
	_, reported := r.Soft.Host(r.to.GetId()) // until then its record may be that of a backup
	switch r.toPool = cmp.Or(r.toPool, intoPool); {
	case !r.from.GetOffsite() && (!req.GetBeside() || len(req.GetNames()) == 0):
		return nil, gate.Invalid("from_host", "%s is no off-site host; `tarn recover NAME --from %[1]s` makes a new share of one of its copies", r.from.GetName())
	case r.to.GetOffsite():
		return nil, gate.Invalid("to_host", "%s is off-site, and cannot take a recovered share", r.to.GetName())
	case !reported:
		return nil, gate.Refused("", "host %s has not reported yet: `tarn doctor` there says why", r.to.GetName())
	case r.v.CommandVersion() < raftfsm.Version10 || r.to.GetCapabilities()[raftfsm.RecoveryCapability] != "true":
		return nil, connect.NewError(connect.CodeUnimplemented, errors.New("the method is served when all control-plane nodes and the receiving agent are upgraded"))
	case req.GetAt() != nil && !raftfsm.KeepsBackups(r.from):
		return nil, gate.Invalid("at", "needs an upgrade of tarn on %s", r.from.GetName())
	case r.toPool != "" && !hasPool(r.to, r.toPool) || intoPool != "" && intoPool != r.toPool:
		return nil, gate.Invalid("to_host", "%s has no pool %s, or the dataset is on another; `tarn pool list` has the names", r.to.GetName(), r.toPool)
	}
	return r, nil
}

// listCopies sets r.copies, and returns the pools that are away. A copy without a label gets that of the cluster's record.
func (r *recovery) listCopies(ctx context.Context) (absent []string, err error) {
	said, err := r.askCopies(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range said.GetCopies() {
		if s, _ := r.v.Share(c.GetShareId()); raftfsm.IsBackup(s) && !r.v.HasSource(s) { // a recovery makes it, and it has the names of its source
			continue
		}
		if !gate.IsLabel(c.GetLabel()) {
			c.Label = nil
		}
		if s, known := r.v.Share(c.GetShareId()); known && c.GetLabel() == nil {
			c.Label, c.Name = assignment.Label(r.v, s), s.GetName()
		} else if c.GetLabel() == nil && c.GetRecorded() != nil {
			c.Label = backupLabel(c, said.GetCopies())
			c.Name = cmp.Or(c.GetLabel().GetName(), c.GetName())
		}
		if gate.IsUUID(c.GetShareId()) && gate.IsUUID(c.GetReplicaId()) && hasPool(r.from, poolOfCopy(c)) && (r.fromPool == "" || poolOfCopy(c) == r.fromPool) {
			r.copies = append(r.copies, c)
		}
	}
	slices.SortStableFunc(r.copies, r.betterFirst(said.GetCopies()))
	return said.GetAbsentPools(), nil
}

// askCopies returns the host's list of its copies. For an older agent it makes one from the reports, without orphans' states.
func (r *recovery) askCopies(ctx context.Context) (*tarnv1.CopiesAnswer, error) {
	if r.from.GetCapabilities()[raftfsm.RecoveryCapability] == "true" {
		question := &tarnv1.Inquiry{Question: &tarnv1.Inquiry_Copies{Copies: &tarnv1.CopiesQuestion{Pool: r.fromPool, At: r.req.GetAt(), Consistent: r.req.GetConsistent()}}}
		answer, err := r.inquire(ctx, r.v, r.from.GetId(), question, durationpb.New(copiesPatience))
		if err != nil {
			return nil, gate.Refused("", "%s does not list its copies: %s; `tarn doctor` there says more", r.from.GetName(), err)
		}
		return proto.CloneOf(answer.GetCopies()), nil
	}
	seen, ok := r.Soft.Host(r.from.GetId())
	if !ok || !seen.OrphansTold || !r.from.GetOffsite() || r.req.GetBeside() {
		return nil, gate.Refused("", "%s has not reported yet, or its agent needs an upgrade", r.from.GetName())
	}
	out := &tarnv1.CopiesAnswer{}
	for rep := range r.v.ReplicasOnHost(r.from.GetId()) {
		said := r.Soft.FreshReport(rep, time.Now())
		if said == nil {
			return nil, gate.Refused("", "%s has not reported all its copies yet", r.from.GetName())
		}
		if said.GetHeadGuid() != 0 {
			out.Copies = append(out.Copies, &tarnv1.StoredCopy{
				Dataset: rep.GetPool() + "/" + rep.GetId(), ShareId: rep.GetShareId(), ReplicaId: rep.GetId(), Epoch: said.GetObservedEpoch(),
				UsedBytes: said.GetUsedBytes(), States: said.GetHistory().GetStates(), NewestAt: said.GetHeadCreatedAt(),
			})
		}
	}
	for _, u := range seen.Unknown {
		if _, known := r.v.Share(u.GetShareId()); !known {
			out.Copies = append(out.Copies, &tarnv1.StoredCopy{Dataset: u.GetDataset(), Name: u.GetShareId(), ShareId: u.GetShareId(), ReplicaId: u.GetReplicaId(), UsedBytes: u.GetUsedBytes()})
		}
	}
	return out, nil
}

// begin proposes the recovery of one share or group.
func (r *recovery) begin(ctx context.Context, item *recovered) error {
	if item.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN && (item.fresh || !r.redirects(item)) {
		return nil
	}
	c := &raftv1.BeginRecovery{HostId: r.to.GetId(), Pool: item.pool, Epochs: map[string]uint64{}, WholeHistory: true, ExpectedEpoch: item.share.GetFencing().GetEpoch()}
	for _, stored := range item.copies {
		found := r.found(item, stored)
		c.Found, c.Epochs[found.GetShare().GetId()] = append(c.Found, found), min(stored.GetEpoch(), maxEpoch)
	}
	if c.FromReplicaId = c.Found[0].GetSource().GetId(); item.share == nil {
		if err := r.describeNew(ctx, item, c.Found[0].GetShare()); err != nil {
			return err
		}
	}
	_, err := r.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_BeginRecovery{BeginRecovery: c}})
	return err
}

// redirects reports whether the request names another place or source for a share that is being recovered.
func (r *recovery) redirects(item *recovered) bool {
	f := item.share.GetFencing()
	heir, _ := r.v.Replica(f.GetOwnerReplicaId())
	return raftfsm.Recovering(item.share) && (heir.GetHostId() != r.to.GetId() || heir.GetPool() != item.pool || f.GetRecoveringFrom() != item.copies[0].GetReplicaId())
}

// found returns the part of the command for one copy of an item.
func (r *recovery) found(item *recovered, c *tarnv1.StoredCopy) *raftv1.FoundCopy {
	label := item.labelOf(c)
	f := &raftv1.FoundCopy{
		Share:  &tarnv1.Share{Id: c.GetShareId(), MemberName: label.GetMemberName(), Path: label.GetPath(), Tree: label.GetTree(), SizeGib: max(label.GetSizeGib(), 1)},
		Source: &tarnv1.Replica{Id: c.GetReplicaId(), HostId: r.from.GetId(), Pool: poolOfCopy(c)}, Keep: validKeep(label.GetKeep()),
	}
	if f.Dataset = item.GetDataset(); label.GetMemberName() != "" {
		f.Dataset += "/" + label.GetMemberName()
	}
	if c.GetEncrypted() {
		f.Share.ExtraSpecs = map[string]string{extraspec.EncryptionKey: "true"}
	}
	// A copy goes on while it is lent. Only an off-site host is sure to keep its present state until that is sent.
	if f.Source.Keep = validKeep(c.GetKeep()); !r.eachGoesOn(item) && len(item.copies) > 1 && (r.from.GetOffsite() || isAhead(c)) {
		f.Goal = c.GetAtMoment()
	}
	if item.fresh {
		f.Share.Id, f.Source.Id, f.Source.Offsite = r.freshID(item, c), newID(), &tarnv1.Offsite{LentGuid: c.GetGuid(), LentUntil: c.GetAtTime().GetGuid()}
	}
	return f
}

// eachGoesOn reports whether each member of an item goes on from the last state that it gets, without a revert.
func (r *recovery) eachGoesOn(item *recovered) bool {
	return r.req.GetNewest() || r.req.GetAt() != nil || item.isBackup()
}

// validKeep returns a policy that a host has sent, or "" if it is none.
func validKeep(policy string) string {
	if _, err := extraspec.ParseKeep(policy); err != nil {
		return ""
	}
	return policy
}

// describeNew completes a share that the cluster does not have. It gets one of the types of ReplicateDataset.
func (r *recovery) describeNew(ctx context.Context, item *recovered, s *tarnv1.Share) error {
	label := item.labelOf(item.copies[0])
	limited := label.GetSizeGib() > 0 && !extraspec.NoQuota(label.GetExtraSpecs())
	kind, err := workflow.EnsureShareType(ctx, r.asCaller, workflow.TypeFor(item.isBackup(), label.GetTree() != nil, limited, item.copies[0].GetEncrypted()))
	if err != nil {
		return err
	}
	if item.isBackup() != extraspec.IsBackup(kind.GetExtraSpecs()) {
		return gate.Refused("", "the recovery needs the name of share type %s, whose %s does not fit; rename it with `tarn share-type set %[1]s --name NEW`", kind.GetName(), extraspec.BackupKey)
	}
	own := map[string]string{extraspec.RevertKey: "true"}
	maps.Copy(own, label.GetExtraSpecs())
	maps.DeleteFunc(own, func(key, value string) bool {
		return !slices.Contains(assignment.LabelledSpecs, key) || kind.GetExtraSpecs()[key] == value || value == "writable" || item.isBackup()
	})
	made, _, err := newShare(gate.From(ctx), &tarnv1.CreateShareRequest{Id: s.GetId(), Name: item.GetName(), SizeGib: s.GetSizeGib(), ShareProto: "NFS", ExtraSpecs: own}, kind)
	if err != nil {
		return err
	}
	made.InPlace, made.Path, made.Tree = item.GetDataset() != "" && !label.GetTree().GetContainer(), s.GetPath(), s.GetTree()
	proto.Reset(s)
	proto.Merge(s, made)
	return nil
}
