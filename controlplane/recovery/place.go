package recovery

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// place sets the pool, the dataset and the path of an item, and the name and id of a new share. owner may be nil.
func (r *planner) place(item *Item, owner *tarnv1.Replica) {
	c := item.copies[0]
	if item.pool = cmp.Or(r.ToPool, r.defaultPool(c, owner)); item.fresh {
		r.placeFresh(item)
		return
	}
	label := c.GetLabel()
	if item.Name = cmp.Or(item.share.GetName(), c.GetName()); label.GetInPlace() || label.GetTree().GetContainer() {
		item.Dataset, item.Path = path.Join(item.pool, label.GetDataset()), cmp.Or(label.GetPath(), rootContainer(label.GetTree()).GetMountpoint())
	}
	for _, rep := range r.View.ReplicasOfShare(c.GetShareId()) {
		if host, _ := r.View.Host(rep.GetHostId()); !raftfsm.IsOffsite(rep) && item.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_LOST {
			item.GivenUp = append(item.GivenUp, host.GetName()+"#"+rep.GetPool())
		}
	}
}

// defaultPool returns the pool for a copy's share if the request names none. It is not the pool of the copy itself.
func (r *planner) defaultPool(c *tarnv1.StoredCopy, owner *tarnv1.Replica) string {
	to := proto.CloneOf(r.To)
	to.Pools = slices.DeleteFunc(to.Pools, func(p *tarnv1.Pool) bool {
		return r.To == r.From && p.GetName() == poolOfCopy(c) || r.View.OnlyLocalCopies(to.GetId(), p.GetName()) && len(r.To.GetPools()) > 1
	})
	if c.GetInheritsKey() && extraspec.PoolCan(to, "", extraspec.EncryptsCapability) {
		to.Pools = slices.DeleteFunc(to.Pools, func(p *tarnv1.Pool) bool { return !extraspec.PoolCan(r.To, p.GetName(), extraspec.EncryptsCapability) })
	}
	return cmp.Or(PoolFor(to, owner.GetPool()), poolOfCopy(c))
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
func (r *planner) placeFresh(item *Item) {
	c := item.copies[0]
	name := notInDatasets.ReplaceAllString(cmp.Or(c.GetName(), c.GetShareId()), "-")
	name = strings.TrimLeft(name[:min(len(name), 100)]+"-recovered", "-")
	if c.GetDivergent() && c.GetLabel() != nil {
		name += "-" + c.GetNewestAt().AsTime().Format("20060102-150405")
	}
	if item.Dataset = cmp.Or(r.Request.GetInto(), item.pool+"/"+name); r.Request.GetInto() != "" {
		name = path.Base(r.Request.GetInto())
	}
	item.Name, item.ShareId, item.Kind = name, r.freshID(item, c), tarnv1.RecoveryKind_RECOVERY_KIND_NEW
	if item.share, _ = r.View.Share(item.GetShareId()); item.share != nil {
		item.Kind = tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN
	}
	if raftfsm.Recovering(item.share) { // its members are settled
		item.copies = slices.DeleteFunc(slices.Clone(item.copies), func(c *tarnv1.StoredCopy) bool { return !r.hasBegun(item, c) })
	}
	if other := r.shareAt(item.GetDataset()); item.share == nil && other != nil || item.share != nil && r.isOutdated(item) {
		other = cmp.Or(item.share, other)
		item.Obstacle = fmt.Sprintf("%s on %s is the share %s of %s, and may have other data than those asked for (%s); name another dataset with --into",
			item.GetDataset(), r.To.GetName(), other.GetName(), stamp(other.GetCreatedAt()), cmp.Or(other.GetDescription(), "its origin is unknown"))
	} else if item.share == nil && r.To == r.From && item.pool == poolOfCopy(c) {
		item.Obstacle = "the copy is on that pool already; name another with --to HOST#POOL (`tarn setup --pool` adds one), " +
			"or get files from it there with `tarn file restore PATH --to DIRECTORY`"
	}
}

// hasBegun reports whether the cluster has the new share of one of an item's copies.
func (r *planner) hasBegun(item *Item, c *tarnv1.StoredCopy) bool {
	_, known := r.View.Share(r.freshID(item, c))
	return known
}

// isOutdated reports whether the recovery of the newest state is over, and there are new states or members since it began.
func (r *planner) isOutdated(item *Item) bool {
	newer := func(c *tarnv1.StoredCopy) bool {
		return c.GetNewestAt().AsTime().After(item.share.GetCreatedAt().AsTime()) || !r.hasBegun(item, c)
	}
	return r.Request.GetAt() == nil && !raftfsm.Recovering(item.share) && !item.IsBackup() && slices.ContainsFunc(item.copies, newer)
}

// shareAt returns the share that has a dataset of the receiving host, or nil.
func (r *planner) shareAt(dataset string) *tarnv1.Share {
	for rep := range r.View.ReplicasOnHost(r.To.GetId()) {
		if raftfsm.TreeRoot(rep) == dataset {
			s, _ := r.View.Share(rep.GetShareId())
			return s
		}
	}
	return nil
}

// freshID returns the id of the new share of a copy. That of an item's root depends on all that is asked for.
func (r *planner) freshID(item *Item, c *tarnv1.StoredCopy) string {
	key := fmt.Append(nil, c.GetGuid(), " ", r.To.GetId(), " ", item.GetDataset())
	if c == item.Root() && r.Request.GetAlone() {
		key = append(key, " alone"...)
	}
	if c == item.Root() && r.Request.GetWithoutHistory() {
		key = append(key, " without history"...)
	}
	if c == item.Root() && r.Request.GetAt() != nil {
		for _, each := range item.copies {
			key = fmt.Append(key, " ", each.GetAtTime().GetGuid())
		}
	}
	return uuid.NewSHA1(uuid.NameSpaceOID, key).String()
}

// HasPool reports whether a host has a pool that is not missing.
func HasPool(h *tarnv1.Host, name string) bool {
	return slices.ContainsFunc(h.GetPools(), func(p *tarnv1.Pool) bool { return p.GetName() == name && p.GetHealth() != raftfsm.PoolMissing })
}

// PoolFor returns the pool of a host for a recovered share: its former one, or else the one with most free space.
func PoolFor(h *tarnv1.Host, former string) string {
	if HasPool(h, former) || len(h.GetPools()) == 0 {
		return former
	}
	return slices.MaxFunc(h.GetPools(), func(a, b *tarnv1.Pool) int { return cmp.Compare(a.GetFreeCapacityGib(), b.GetFreeCapacityGib()) }).GetName()
}
