package api

import (
	"fmt"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// holdSettings resets those settings in the registration next that must not change while the host has
// replicas, and lists them in next.HeldSettings. The host keeps serving with the old values. Settings
// that the agent holds back itself are already in that list.
func holdSettings(v *raftfsm.View, next *tarnv1.Host) {
	old, known := v.Host(next.GetId())
	if !known {
		return
	}
	used, copied := poolsInUse(v, old.GetId())
	if len(used) == 0 {
		return
	}
	h := holder{host: next, drain: fmt.Sprintf("`tarn host drain %s --wait`, then `tarn host enable %[1]s`", old.GetName())}
	h.keep("name", &next.Name, old.GetName())
	h.keep("backend", &next.Backend, old.GetBackend())
	pools := map[string]*tarnv1.Pool{}
	for _, p := range next.GetPools() {
		pools[p.GetName()] = p
	}
	h.keepZones(old, pools, used)
	for _, was := range old.GetPools() {
		p, here := pools[was.GetName()]
		renamed := func(p *tarnv1.Pool) bool { return p.GetFormerName() == was.GetName() }
		switch {
		case !here && slices.ContainsFunc(next.GetPools(), renamed):
		case !here && used[was.GetName()]:
			h.note("pool.name", was.GetName(), "", "put the [[pool]] back: it has replicas")
		case here && copied[was.GetName()]:
			h.keep("pool.replication_domain of "+was.GetName(), &p.ReplicationDomain, was.GetReplicationDomain())
		}
	}
}

// poolsInUse returns the pools of a host that have replicas, and those that have a replica of a share
// with more than one.
func poolsInUse(v *raftfsm.View, hostID string) (used, copied map[string]bool) {
	used, copied = map[string]bool{}, map[string]bool{}
	for r := range v.ReplicasOnHost(hostID) {
		used[r.GetPool()] = true
		copied[r.GetPool()] = copied[r.GetPool()] || len(v.ReplicasOfShare(r.GetShareId())) > 1
	}
	return used, copied
}

// holder collects the held settings of one registration.
type holder struct {
	host  *tarnv1.Host
	drain string
}

func (h *holder) note(key, inForce, configured, first string) {
	h.host.HeldSettings = append(h.host.HeldSettings, &tarnv1.HeldSetting{Key: key, InForce: inForce, Configured: configured, First: first})
}

func (h *holder) keep(key string, value *string, old string) {
	if *value != old {
		h.note(key, old, *value, h.drain)
		*value = old
	}
}

// keepZones keeps the zone of the host, and the zone of each pool that has replicas, whether it is
// configured for the pool or for the host.
func (h *holder) keepZones(old *tarnv1.Host, pools map[string]*tarnv1.Pool, used map[string]bool) {
	configured := h.host.GetAvailabilityZone()
	h.keep("availability_zone", &h.host.AvailabilityZone, old.GetAvailabilityZone())
	for _, was := range old.GetPools() {
		p, here := pools[was.GetName()]
		if !here || !used[was.GetName()] || p.GetAvailabilityZone() == was.GetAvailabilityZone() {
			continue
		}
		if p.GetAvailabilityZone() == "" && configured == was.GetAvailabilityZone() {
			p.AvailabilityZone = was.GetAvailabilityZone() // no change once the host's new zone is in force
			continue
		}
		h.keep("pool.availability_zone of "+was.GetName(), &p.AvailabilityZone, was.GetAvailabilityZone())
	}
}
