package api

import (
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// missingBinds returns the bind mounts that a share or its members have on the owner's host, and lack on the target's.
func (c *core) missingBinds(v *raftfsm.View, share *tarnv1.Share, target *tarnv1.Replica) []*tarnv1.BindMount {
	owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
	there := c.bindsBeside(v, share, target)
	return slices.DeleteFunc(c.bindsBeside(v, share, owner), func(b *tarnv1.BindMount) bool {
		return slices.ContainsFunc(there, func(other *tarnv1.BindMount) bool { return other.GetPath() == b.GetPath() })
	})
}

// bindsBeside returns the last reported bind mounts of a replica, and of its members' replicas on the same pool.
func (c *core) bindsBeside(v *raftfsm.View, share *tarnv1.Share, top *tarnv1.Replica) (all []*tarnv1.BindMount) {
	seen, heard := c.Soft.Host(top.GetHostId())
	if !heard {
		return nil
	}
	for _, found := range seen.Ways {
		r, _ := v.Replica(found.GetReplicaId())
		if s, ok := v.Share(r.GetShareId()); ok && r.GetPool() == top.GetPool() && (s.GetId() == share.GetId() || s.GetGroupId() == share.GetId()) {
			all = append(all, found.GetWays().GetBinds()...)
		}
	}
	return all
}
