package recovery

import (
	"cmp"
	"path"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/asof"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// MaxEpoch bounds the epoch that an off-site host may claim, so that counting on cannot overflow.
const MaxEpoch = 1 << 47

// Item is a share or a group that a recovery brings back.
type Item struct {
	*tarnv1.RecoveredShare
	// copies has that of the share itself first, and then those of its members.
	copies []*tarnv1.StoredCopy
	// names has the names that their datasets had at the requested time, and lacking the datasets that are missing.
	names   map[*tarnv1.StoredCopy]memberName
	lacking []*tarnv1.LeftCopy
	// share is its record, or nil if the cluster has none.
	share *tarnv1.Share
	// fresh means that it becomes a new share, which has other ids than its copies.
	fresh bool
	pool  string
	plan  *planner
}

// memberName is the name of a dataset for people, and below the root of its item.
type memberName struct{ full, below string }

// IsBackup reports whether its copies are those of a backup.
func (item *Item) IsBackup() bool { return item.copies[0].GetRecorded() != nil }

// SendsRaw reports whether one of its copies comes back with its key. A share that returns as itself gets the key of
// its new pool in place of an inherited one.
func (item *Item) SendsRaw(c *tarnv1.StoredCopy) bool {
	return c.GetEncrypted() && (item.fresh || !c.GetInheritsKey())
}

// checkEncryption notes if the new pool would store an encrypted copy without encryption.
func (item *Item) checkEncryption() {
	to := item.plan.To
	demanded := extraspec.PoolEncryption(item.Label().GetExtraSpecs()) && !item.fresh
	if demanded && !extraspec.PoolCan(to, item.pool, extraspec.PoolEncryptionKey) {
		item.Obstacle = "it needs a pool that is encrypted at its top, and OpenZFS 2.2.8, 2.3.3 or later; name one with --to HOST#POOL"
		return
	}
	decrypted := slices.ContainsFunc(item.copies, func(c *tarnv1.StoredCopy) bool { return c.GetEncrypted() && !item.SendsRaw(c) })
	item.LosesEncryption = decrypted && !extraspec.PoolCan(to, item.pool, extraspec.EncryptsCapability)
}

// IsNew reports whether the cluster has no record of its share.
func (item *Item) IsNew() bool { return item.share == nil }

// Root returns the copy of its topmost dataset.
func (item *Item) Root() *tarnv1.StoredCopy { return item.copies[0] }

// Origin says for people which state a new share has got. It is empty for a share that returns as itself.
func (item *Item) Origin() string {
	if !item.fresh {
		return ""
	}
	return "recovered from " + item.plan.From.GetName() + " as of " + stamp(item.GetMoment())
}

// Label returns the label with which that copy comes back.
func (item *Item) Label() *tarnv1.CopyLabel { return item.labelOf(item.Root()) }

// labelOf returns the label with which a copy of an item comes back. A new share has no path of the former one.
func (item *Item) labelOf(c *tarnv1.StoredCopy) *tarnv1.CopyLabel {
	if !item.fresh {
		return c.GetLabel()
	}
	label := cmp.Or(proto.CloneOf(c.GetLabel()), &tarnv1.CopyLabel{})
	if label.Path, label.Tree = "", raftfsm.WithOwnPaths(label.GetTree()); label.GetTree() != nil {
		label.Tree.Containers = nil
	}
	switch root := item.Root(); {
	case c != root:
		label.MemberName = item.names[c].below
	case label.GetTree() == nil && len(item.copies) > 1: // a branch becomes a group
		label.MemberName, label.Tree, label.SizeGib = "", &tarnv1.Tree{OwnPaths: true}, 0
	case isMemberCopy(c) || c.GetDivergent() && len(item.copies) == 1 || item.plan.Request.GetAlone() && label.GetTree() != nil: // it has no quota
		label.MemberName, label.Tree, label.SizeGib = "", nil, 0
	}
	return label
}

// withoutHistory reports whether only the last state of a copy comes. One unreadable state would stop all later ones.
func (item *Item) withoutHistory(c *tarnv1.StoredCopy) bool {
	return item.plan.Request.GetWithoutHistory() || c.GetDivergentReason() == tarnv1.DivergentReason_DIVERGENT_REASON_DAMAGED
}

// summarize adds up the copies of an item.
func (item *Item) summarize(newest bool) {
	item.Group, item.Recorded = item.labelOf(item.copies[0]).GetTree() != nil, map[string]*tarnv1.RecordedDataset{}
	var last time.Time
	for _, c := range item.copies {
		states := c.GetStates()
		if item.withoutHistory(c) {
			states = 1
		}
		item.Datasets, item.States, item.UsedBytes = item.GetDatasets()+1, item.GetStates()+states, item.GetUsedBytes()+c.GetUsedBytes()
		if at := cmp.Or(c.GetAtTime().GetTakenAt(), c.GetNewestAt()).AsTime(); at.After(last) {
			last = at
		}
		if at := c.GetAtTime().GetTakenAt(); at != nil && (item.Earliest == nil || at.AsTime().Before(item.Earliest.AsTime())) {
			item.Earliest = at
		}
		row := &tarnv1.RecoveredDataset{Name: item.names[c].full, State: cmp.Or(c.GetAtTime(), &tarnv1.RecoveryGoal{TakenAt: c.GetNewestAt()}), UsedBytes: c.GetUsedBytes()}
		row.PutAside, row.WithoutHistory = c.GetDivergent(), item.withoutHistory(c)
		if item.Rows = append(item.Rows, row); item.GetDataset() != "" && !c.GetLabel().GetTree().GetContainer() {
			row.Dataset = path.Join(item.GetDataset(), item.labelOf(c).GetMemberName())
		}
		if item.IsBackup() {
			item.Recorded[row.GetDataset()] = c.GetRecorded()
		}
		if isAhead(c) && !newest && len(item.copies) > 1 {
			item.NewerMembers, item.Moment, row.State.TakenAt = append(item.NewerMembers, c.GetName()), c.GetMoment(), c.GetAtMoment().GetTakenAt()
		}
	}
	item.Moment = cmp.Or(item.GetMoment(), timestamppb.New(last))
	item.NoCommonMoment = !newest && item.lacksMoment()
	if !newest && item.GetGroup() && !item.plan.Request.GetAlone() {
		item.MembersChangedSince = item.changedSince(item.GetMoment().AsTime())
		item.OffInstant = len(item.GetMembersChangedSince()) > 0 && extraspec.OneInstant(item.Label().GetExtraSpecs())
	}
}

// changedSince names the members that have left the tree after a time and do not come back, or come back under a later name.
func (item *Item) changedSince(moment time.Time) (names []string) {
	// The members and names are those of the time that was asked for.
	between := func(change time.Time) bool { return change.After(moment) && !change.After(item.plan.askedTime()) }
	coming := map[string]bool{}
	for _, c := range item.copies {
		id := asof.ID(c.GetShareId())
		own := slices.DeleteFunc(asof.JournalOf(c.GetStays()), func(s asof.Stay) bool { return s.ID != id })
		if coming[id] = true; len(own) > 1 && slices.ContainsFunc(own[1:], func(s asof.Stay) bool { return between(s.From) }) {
			names = append(names, item.names[c].full)
		}
	}
	for _, stay := range asof.JournalOf(item.copies[0].GetStays()) {
		if !coming[stay.ID] && between(stay.Until) && !stay.From.After(moment) {
			names = append(names, item.names[item.copies[0]].full+stay.Name)
		}
	}
	return names
}

// lacksMoment reports whether several datasets have files, and no moment is recorded for them.
func (item *Item) lacksMoment() bool {
	members := item.copies
	if item.Root().GetLabel().GetTree().GetContainer() {
		members = members[1:]
	}
	return len(members) > 1 && !slices.ContainsFunc(members, func(c *tarnv1.StoredCopy) bool { return c.GetMoment() != nil })
}

// Command returns the command that begins the recovery, or nil if it has begun. The share of a new item lacks its type.
func (item *Item) Command(newID func() string) *raftv1.BeginRecovery {
	r := item.plan
	if item.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN && (item.fresh || !r.redirects(item)) {
		return nil
	}
	c := &raftv1.BeginRecovery{HostId: r.To.GetId(), Pool: item.pool, Epochs: map[string]uint64{}, WholeHistory: true, ExpectedEpoch: item.share.GetFencing().GetEpoch()}
	for _, stored := range item.copies {
		found := r.found(item, stored, newID)
		c.Found, c.Epochs[found.GetShare().GetId()] = append(c.Found, found), min(stored.GetEpoch(), MaxEpoch)
	}
	c.FromReplicaId = c.Found[0].GetSource().GetId()
	return c
}

// redirects reports whether the request names another place or source for a share that is being recovered.
func (r *planner) redirects(item *Item) bool {
	f := item.share.GetFencing()
	heir, _ := r.View.Replica(f.GetOwnerReplicaId())
	return raftfsm.Recovering(item.share) && (heir.GetHostId() != r.To.GetId() || heir.GetPool() != item.pool || f.GetRecoveringFrom() != item.copies[0].GetReplicaId())
}

// found returns the part of the command for one copy of an item.
func (r *planner) found(item *Item, c *tarnv1.StoredCopy, newID func() string) *raftv1.FoundCopy {
	label := item.labelOf(c)
	f := &raftv1.FoundCopy{
		Share:  &tarnv1.Share{Id: c.GetShareId(), MemberName: label.GetMemberName(), Path: label.GetPath(), Tree: label.GetTree(), SizeGib: max(label.GetSizeGib(), 1)},
		Source: &tarnv1.Replica{Id: c.GetReplicaId(), HostId: r.From.GetId(), Pool: poolOfCopy(c)}, Keep: validKeep(label.GetKeep()),
	}
	if f.Dataset = item.GetDataset(); label.GetMemberName() != "" {
		f.Dataset += "/" + label.GetMemberName()
	}
	if f.Share.ExtraSpecs = (map[string]string{}); item.SendsRaw(c) {
		f.Share.ExtraSpecs[extraspec.EncryptionKey] = "true"
	}
	if own := validKeep(label.GetExtraSpecs()[extraspec.KeepKey]); own != "" && label.GetMemberName() != "" {
		f.Share.ExtraSpecs[extraspec.KeepKey] = own
	}
	own := extraspec.ValidOwn(c.GetSettings())
	if isMemberCopy(c) == (label.GetMemberName() != "") { // a member's do not fit the top of a tree
		f.Settings = own
	}
	if item.fresh && isMemberCopy(c) && !item.IsBackup() {
		f.Share.RecoveredSettings = own
	}
	// A copy goes on while it is lent. Only an off-site host is sure to keep its present state until that is sent.
	if f.Source.Keep = validKeep(c.GetKeep()); !r.eachGoesOn(item) && len(item.copies) > 1 && (r.From.GetOffsite() || isAhead(c)) {
		f.Goal = c.GetAtMoment()
	}
	if item.fresh {
		f.Share.Id, f.Source.Id, f.Source.Offsite = r.freshID(item, c), newID(), &tarnv1.Offsite{LentGuid: c.GetGuid(), LentUntil: c.GetAtTime().GetGuid()}
		f.Source.Offsite.LentWithoutHistory = item.withoutHistory(c)
	}
	return f
}

// eachGoesOn reports whether each member of an item goes on from the last state that it gets, without a revert.
func (r *planner) eachGoesOn(item *Item) bool {
	return r.Request.GetNewest() || r.Request.GetAt() != nil || item.IsBackup()
}

// validKeep returns a policy that a host has sent, or "" if it is none.
func validKeep(policy string) string {
	if _, err := extraspec.ParseKeep(policy); err != nil {
		return ""
	}
	return policy
}
