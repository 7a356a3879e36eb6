package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// recovered is a share or a group that a recovery brings back.
type recovered struct {
	*tarnv1.RecoveredShare
	// copies has that of the share itself first, and then those of its members.
	copies []*tarnv1.StoredCopy
	// share is its record, or nil if the cluster has none.
	share *tarnv1.Share
	// fresh means that it becomes a new share, which has other ids than its copies.
	fresh bool
	pool  string
}

func (item *recovered) isBackup() bool { return item.copies[0].GetRecorded() != nil }

func poolOfCopy(c *tarnv1.StoredCopy) string {
	pool, _, _ := strings.Cut(c.GetDataset(), "/")
	return pool
}

func isMemberCopy(c *tarnv1.StoredCopy) bool { return c.GetLabel().GetMemberName() != "" }

// isAhead reports whether a copy has states after the newest moment of its group.
func isAhead(c *tarnv1.StoredCopy) bool {
	return c.GetAtMoment() != nil && c.GetNewestAt().AsTime().After(c.GetAtMoment().GetTakenAt().AsTime())
}

// betterFirst orders copies: no divergent one before another, then those that home still updates, and then the newer.
// The copy of a group is as new as its newest member on that pool.
func (r *recovery) betterFirst(all []*tarnv1.StoredCopy) func(a, b *tarnv1.StoredCopy) int {
	whole := func(c *tarnv1.StoredCopy) string { return c.GetLabel().GetGroupId() + " " + poolOfCopy(c) }
	groups := map[string]int64{}
	for _, c := range all {
		groups[whole(c)] = max(groups[whole(c)], c.GetNewestAt().GetSeconds())
	}
	rank := func(c *tarnv1.StoredCopy) []int64 {
		newest := c.GetNewestAt().GetSeconds()
		if c.GetLabel().GetTree() != nil {
			newest = groups[whole(c)]
		}
		flag := map[bool]int64{true: 1}
		return []int64{flag[c.GetDivergent()], flag[isMemberCopy(c) && c.GetLeftAt() != nil], -newest, flag[c.GetLeftAt() != nil]}
	}
	return func(a, b *tarnv1.StoredCopy) int { return slices.Compare(rank(a), rank(b)) }
}

// choose returns the shares that the request names, or else all that are lost.
func (r *recovery) choose() (items []*recovered, err error) {
	var roots, named []*tarnv1.StoredCopy
	for _, name := range r.req.GetNames() {
		c, err := r.named(name)
		if named = append(named, c); err != nil {
			return nil, err
		}
	}
	for _, c := range r.copies {
		if slices.Contains(named, c) && !isMemberCopy(c) || len(named) == 0 && c.GetLabel() != nil && !isMemberCopy(c) && !c.GetDivergent() && !r.isFormer(c) && c.GetRecorded() == nil {
			roots = append(roots, c)
		}
	}
	for _, c := range append(roots, named...) { // a named member joins its group if that comes back
		if slices.ContainsFunc(items, func(other *recovered) bool { return other.replaces(c, len(named) > 0) }) {
			continue
		}
		item, err := r.plan(c, named)
		if err != nil && len(named) > 0 {
			return nil, err
		}
		if err == nil {
			items = append(items, item)
		}
	}
	return items, nil
}

// replaces reports whether an item has a copy, or, unless that was named, a better one of its share or its place.
func (item *recovered) replaces(c *tarnv1.StoredCopy, named bool) bool {
	own := item.copies[0]
	samePlace := c.GetLabel().GetInPlace() && own.GetLabel().GetInPlace() && own.GetLabel().GetDataset() == c.GetLabel().GetDataset() && own.GetLabel().GetPath() == c.GetLabel().GetPath()
	return slices.Contains(item.copies, c) || !named && (own.GetShareId() == c.GetShareId() || samePlace)
}

// isFormer reports whether a copy was given up so long ago that it comes back only by its name.
func (r *recovery) isFormer(c *tarnv1.StoredCopy) bool {
	s, _ := r.v.Share(c.GetShareId())
	return c.GetFormer() && !raftfsm.Recovering(s)
}

// named returns the best copy with a share's name or id, or a dataset's name.
func (r *recovery) named(name string) (*tarnv1.StoredCopy, error) {
	var best []*tarnv1.StoredCopy // one for each share
	for _, c := range r.copies {
		fits := slices.Contains([]string{c.GetName(), c.GetShareId(), c.GetDataset(), c.GetRecorded().GetName()}, name)
		if fits && name != "" && !slices.ContainsFunc(best, func(b *tarnv1.StoredCopy) bool { return b.GetShareId() == c.GetShareId() }) {
			best = append(best, c)
		}
	}
	switch {
	case len(best) == 0:
		return nil, &raftfsm.Error{Code: raftfsm.NotFound, Message: fmt.Sprintf("%s has no copy of %q; `tarn offsite list` on an off-site host has the names", r.from.GetName(), name)}
	case len(best) == 1 || !r.req.GetBeside():
		return best[0], nil
	}
	var all []string
	for _, c := range best {
		all = append(all, fmt.Sprintf("%s (up to %s)", c.GetDataset(), stamp(c.GetNewestAt())))
	}
	return nil, gate.Invalid("names", "several shares were named %q; name one of their datasets: %s", name, strings.Join(all, ", "))
}

// plan decides how a copy comes back. The error says that its share is not lost, or that it lacks the state.
func (r *recovery) plan(c *tarnv1.StoredCopy, named []*tarnv1.StoredCopy) (*recovered, error) {
	item := &recovered{RecoveredShare: &tarnv1.RecoveredShare{ShareId: c.GetShareId(), Name: c.GetName()}, copies: []*tarnv1.StoredCopy{c}}
	item.share, _ = r.v.Share(c.GetShareId())
	owner, _ := r.v.Replica(item.share.GetFencing().GetOwnerReplicaId())
	alive := r.checkAllLost(item.share, c)
	refusal, _ := errors.AsType[*raftfsm.Error](alive)
	exists := refusal != nil && refusal.Code == raftfsm.AlreadyExists
	switch {
	case c.GetLabel() == nil || isMemberCopy(c) && !r.isBack(c) || c.GetDivergent() || !r.from.GetOffsite() || r.req.GetInto() != "",
		r.req.GetAt() != nil, item.isBackup():
		item.fresh = true
	case raftfsm.Recovering(item.share) || exists && raftfsm.WasRecovered(owner, time.Now()):
		item.Kind = tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN
	case alive != nil && r.req.GetBeside():
		item.fresh = true
	case exists && (owner == nil || r.checkReplicaLost(r.v, item.share, owner, true) != nil):
		return nil, alive
	case item.share == nil:
		item.Kind = tarnv1.RecoveryKind_RECOVERY_KIND_FOUND
	default:
		item.Kind = tarnv1.RecoveryKind_RECOVERY_KIND_LOST
	}
	if alive != nil && !item.fresh && item.GetKind() != tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN {
		if item.Obstacle, item.Waits = refusal.Message, !exists; exists {
			item.Obstacle = fmt.Sprintf("its active replica is lost, but not all its data at home. Promote a copy of `tarn replica list --share %s` by force, "+
				"or get the off-site one as a new share: `tarn recover %[1]s --from %s`", c.GetShareId(), r.from.GetName())
		}
	}
	if item.fresh && c.GetGuid() == 0 {
		item.Obstacle = "the agent of " + r.from.GetName() + " needs an upgrade"
	}
	if r.lacksState(c) {
		return nil, gate.Invalid("at", "%s has no such state of %q at or before %s; `tarn history SHARE` lists the states, or `tarn offsite list SHARE` on an off-site host",
			r.from.GetName(), c.GetName(), stamp(r.req.GetAt()))
	}
	if c.GetLabel().GetTree() != nil && !c.GetDivergent() {
		r.addMembers(item, named)
	}
	r.place(item, owner)
	item.summarize(r.eachGoesOn(item))
	return item, nil
}

// lacksState reports whether the request has a time, and a copy no state of that.
func (r *recovery) lacksState(c *tarnv1.StoredCopy) bool {
	return r.req.GetAt() != nil && c.GetAtTime() == nil && !c.GetLabel().GetTree().GetContainer() // that has no files
}

// isBack reports whether the member of a copy has come back, or is coming, with its group.
func (r *recovery) isBack(c *tarnv1.StoredCopy) bool {
	s, _ := r.v.Share(c.GetShareId())
	owner, _ := r.v.Replica(s.GetFencing().GetOwnerReplicaId())
	return !r.req.GetBeside() && !raftfsm.Recovering(s) && raftfsm.WasRecovered(owner, time.Now())
}

// checkAllLost is checkLost for a share and its members. A share that the cluster does not know is lost unless a host
// at home has an orphan of it, or another share has its name.
func (r *recovery) checkAllLost(s *tarnv1.Share, c *tarnv1.StoredCopy) error {
	if s != nil {
		for _, m := range append(r.v.MembersOf(s), s) {
			if err := r.checkLost(r.v, m, !r.req.GetBeside()); err != nil {
				return err
			}
		}
		return nil
	}
	for h := range r.v.Hosts() {
		seen, ok := r.Soft.Host(h.GetId())
		switch {
		case h.GetOffsite() || h.GetState() == tarnv1.HostState_HOST_STATE_DOWN && !r.req.GetBeside():
		case !ok || !seen.OrphansTold && len(seen.LostPools) == 0:
			return gate.Refused("", "host %s has not said whether it has the data of share %q", h.GetName(), c.GetName())
		case slices.ContainsFunc(seen.Unknown, func(u *tarnv1.UnknownReplica) bool { return u.GetShareId() == c.GetShareId() }):
			return &raftfsm.Error{Code: raftfsm.AlreadyExists, Message: fmt.Sprintf("share %q is not lost: %s has its data; see `tarn host orphans list`", c.GetName(), h.GetName())}
		}
	}
	return nil
}

// addMembers adds the best copy of each member of a group, parents first.
func (r *recovery) addMembers(item *recovered, named []*tarnv1.StoredCopy) {
	root, taken := item.copies[0], map[string]bool{}
	for _, c := range r.copies {
		name := c.GetLabel().GetMemberName()
		member := c.GetLabel().GetGroupId() == root.GetShareId() && poolOfCopy(c) == poolOfCopy(root) && !c.GetDivergent() && name != ""
		s, known := r.v.Share(c.GetShareId())
		wanted := !r.isFormer(c) || root.GetFormer() || slices.Contains(named, c)
		if item.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN { // its members are settled
			wanted = known && s.GetGroupId() == root.GetShareId()
		}
		if member && wanted && !r.lacksState(c) && !taken[name] && !taken[c.GetShareId()] {
			item.copies, taken[name], taken[c.GetShareId()] = append(item.copies, c), true, true
		}
	}
	slices.SortStableFunc(item.copies, func(a, b *tarnv1.StoredCopy) int {
		return strings.Compare(a.GetLabel().GetMemberName(), b.GetLabel().GetMemberName())
	})
}

// place sets the pool, the dataset and the path of an item, and the name and id of a new share. owner may be nil.
func (r *recovery) place(item *recovered, owner *tarnv1.Replica) {
	c := item.copies[0]
	if item.pool = cmp.Or(r.toPool, r.defaultPool(c, owner)); item.fresh {
		r.placeFresh(item)
		return
	}
	label := c.GetLabel()
	if item.Name = cmp.Or(item.share.GetName(), c.GetName()); raftfsm.KeepsInPlace(r.to) && (label.GetInPlace() || label.GetTree().GetContainer()) {
		item.Dataset, item.Path = path.Join(item.pool, label.GetDataset()), cmp.Or(label.GetPath(), rootContainer(label.GetTree()).GetMountpoint())
	}
	for _, rep := range r.v.ReplicasOfShare(c.GetShareId()) {
		if host, _ := r.v.Host(rep.GetHostId()); !raftfsm.IsOffsite(rep) && item.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_LOST {
			item.GivenUp = append(item.GivenUp, host.GetName()+"#"+rep.GetPool())
		}
	}
}

// defaultPool returns the pool for a copy's share if the request names none. It is not the pool of the copy itself.
func (r *recovery) defaultPool(c *tarnv1.StoredCopy, owner *tarnv1.Replica) string {
	to := proto.CloneOf(r.to)
	to.Pools = slices.DeleteFunc(to.Pools, func(p *tarnv1.Pool) bool {
		return r.to == r.from && p.GetName() == poolOfCopy(c) || r.v.OnlyLocalCopies(to.GetId(), p.GetName()) && len(r.to.GetPools()) > 1
	})
	return cmp.Or(poolFor(to, owner.GetPool()), poolOfCopy(c))
}

// rootContainer returns the container at the root of a tree, or nil.
func rootContainer(tree *tarnv1.Tree) *tarnv1.TreeContainer {
	for _, c := range tree.GetContainers() {
		if c.GetName() == "" {
			return c
		}
	}
	return nil
}

var notInDatasets = regexp.MustCompile(`[^\w.:-]`)

// placeFresh is place for a new share. Its id follows from the request, so that a repeated one finds it.
func (r *recovery) placeFresh(item *recovered) {
	c := item.copies[0]
	name := notInDatasets.ReplaceAllString(cmp.Or(c.GetName(), c.GetShareId()), "-")
	name = strings.TrimLeft(name[:min(len(name), 100)]+"-recovered", "-")
	if c.GetDivergent() && c.GetLabel() != nil {
		name += "-" + c.GetNewestAt().AsTime().Format("20060102-150405")
	}
	if item.Dataset = cmp.Or(r.req.GetInto(), item.pool+"/"+name); r.req.GetInto() != "" {
		name = path.Base(r.req.GetInto())
	}
	item.Name, item.ShareId, item.Kind = name, r.freshID(item, c), tarnv1.RecoveryKind_RECOVERY_KIND_NEW
	if item.share, _ = r.v.Share(item.GetShareId()); item.share != nil {
		item.Kind = tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN
	} else if r.to == r.from && item.pool == poolOfCopy(c) {
		item.Obstacle = "the copy is on that pool already; name another with --to HOST#POOL, or read it there with `zfs clone`"
	}
}

func (r *recovery) freshID(item *recovered, c *tarnv1.StoredCopy) string {
	return uuid.NewSHA1(uuid.NameSpaceOID, fmt.Append(nil, c.GetGuid(), " ", r.to.GetId(), " ", item.GetDataset())).String()
}

// labelOf returns the label with which a copy of an item comes back. A new share has no path of the former one.
func (item *recovered) labelOf(c *tarnv1.StoredCopy) *tarnv1.CopyLabel {
	if !item.fresh {
		return c.GetLabel()
	}
	label := cmp.Or(proto.CloneOf(c.GetLabel()), &tarnv1.CopyLabel{})
	if label.Path, label.Tree = "", raftfsm.WithOwnPaths(label.GetTree()); label.GetTree() != nil {
		label.Tree.Containers = nil
	}
	if c == item.copies[0] && (isMemberCopy(c) || c.GetDivergent()) { // it comes back alone, and without a quota
		label.MemberName, label.Tree, label.SizeGib = "", nil, 0
	}
	return label
}

// summarize adds up the copies of an item.
func (item *recovered) summarize(newest bool) {
	item.Group, item.Recorded = item.labelOf(item.copies[0]).GetTree() != nil, map[string]*tarnv1.RecordedDataset{}
	var last time.Time
	for _, c := range item.copies {
		item.Datasets, item.States, item.UsedBytes = item.GetDatasets()+1, item.GetStates()+c.GetStates(), item.GetUsedBytes()+c.GetUsedBytes()
		if at := cmp.Or(c.GetAtTime().GetTakenAt(), c.GetNewestAt()).AsTime(); at.After(last) {
			last = at
		}
		if at := c.GetAtTime().GetTakenAt(); at != nil && (item.Earliest == nil || at.AsTime().Before(item.Earliest.AsTime())) {
			item.Earliest = at
		}
		if item.isBackup() {
			item.Recorded[path.Join(item.GetDataset(), item.labelOf(c).GetMemberName())] = c.GetRecorded()
		}
		if isAhead(c) && !newest && len(item.copies) > 1 {
			item.NewerMembers, item.Moment = append(item.NewerMembers, c.GetName()), c.GetMoment()
		}
	}
	item.Moment = cmp.Or(item.GetMoment(), timestamppb.New(last))
}

// examine records an obstacle if a share that the cluster does not know cannot have its dataset and its path.
func (r *recovery) examine(ctx context.Context, item *recovered) {
	if item.share != nil || item.GetDataset() == "" || item.GetObstacle() != "" {
		return
	}
	label := item.labelOf(item.copies[0])
	question := &tarnv1.ManageQuestion{Dataset: item.GetDataset(), Create: true, Secondary: true, InPlace: true, Path: item.GetPath(), Tree: withoutContainers(label.GetTree())}
	if question.Backup = item.isBackup(); item.isBackup() && !raftfsm.KeepsBackups(r.to) {
		item.Obstacle = "the agent of " + r.to.GetName() + " needs an upgrade"
		return
	}
	answer, err := r.inquire(ctx, r.v, r.to.GetId(), &tarnv1.Inquiry{Question: &tarnv1.Inquiry_Manage{Manage: question}}, durationpb.New(copiesPatience))
	if err != nil {
		item.Obstacle, item.Waits = r.to.GetName()+" cannot tell whether "+item.GetDataset()+" is free: "+err.Error(), true
	} else if why := answer.GetManage().GetObstacle(); why != "" {
		item.Obstacle = fmt.Sprintf("%s: %s; `tarn recover %s --from %s --into DATASET` gives it another place", r.to.GetName(), why, item.copies[0].GetDataset(), r.from.GetName())
	}
}
