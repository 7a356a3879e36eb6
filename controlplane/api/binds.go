package api

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// replicaBind is a bind mount that a host has reported for a replica.
type replicaBind struct {
	*tarnv1.BindMount
	of *tarnv1.Replica
}

// missingBinds returns the bind mounts that a share or its members have on the owner's host, and lack on the target's.
// Their sources are those that they would have there.
func (c *core) missingBinds(v *raftfsm.View, share *tarnv1.Share, target *tarnv1.Replica) (missing []*tarnv1.BindMount) {
	owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
	there := c.bindsBeside(v, share, target)
	for _, b := range c.bindsBeside(v, share, owner) {
		if !slices.ContainsFunc(there, func(other replicaBind) bool { return other.GetPath() == b.GetPath() }) {
			missing = append(missing, c.bindAt(v, b, target))
		}
	}
	return missing
}

// bindAt returns a bind mount with its source on the pool of target. That differs if each replica has its own path.
func (c *core) bindAt(v *raftfsm.View, b replicaBind, target *tarnv1.Replica) *tarnv1.BindMount {
	moved, from := proto.CloneOf(b.BindMount), c.mountpointOf(b.of)
	for _, r := range v.ReplicasOfShare(b.of.GetShareId()) {
		inside, ok := strings.CutPrefix(b.GetSource(), from)
		if to := c.mountpointOf(r); ok && from != "" && to != "" && r.GetHostId() == target.GetHostId() && r.GetPool() == target.GetPool() {
			moved.Source = to + inside
		}
	}
	return moved
}

// mountpointOf returns the last reported mountpoint of a replica, or "".
func (c *core) mountpointOf(r *tarnv1.Replica) string {
	if seen := c.Soft.Contact(r).Replica; seen != nil {
		return seen.Report.GetMountpoint()
	}
	return ""
}

// bindsBeside returns the last reported bind mounts of a replica, and of its members' replicas on the same pool.
func (c *core) bindsBeside(v *raftfsm.View, share *tarnv1.Share, top *tarnv1.Replica) (all []replicaBind) {
	seen, heard := c.Soft.Host(top.GetHostId())
	if !heard {
		return nil
	}
	for _, found := range seen.Ways {
		r, _ := v.Replica(found.GetReplicaId())
		if s, ok := v.Share(r.GetShareId()); ok && r.GetPool() == top.GetPool() && (s.GetId() == share.GetId() || s.GetGroupId() == share.GetId()) {
			for _, b := range found.GetWays().GetBinds() {
				all = append(all, replicaBind{b, r})
			}
		}
	}
	return all
}
