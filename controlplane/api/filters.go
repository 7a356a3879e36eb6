package api

import (
	"slices"

	"tarn/controlplane/gate"
	"tarn/controlplane/schedule"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkFilters returns NotFound if a list is filtered by a host or zone that does not exist, because
// an empty list would hide the mistake. The host is checked for operators only, since others must not
// learn which hosts exist.
func checkFilters(v *raftfsm.View, who gate.Caller, host, zone string) error {
	if host != "" && who.IsOperator() {
		if _, err := hostByRef(v, hostpool.Host(host)); err != nil {
			return err
		}
	}
	if zone == "" {
		return nil
	}
	for h := range v.Hosts() {
		if slices.Contains(zonesOf(h), zone) {
			return nil
		}
	}
	return gate.NotFound("availability zone", zone)
}

// onHost reports whether place, a host@backend#pool on the host hostID, matches the filter asked. The
// filter may be empty, the full name, host#pool, or the host's name or id.
func onHost(place, hostID, asked string) bool {
	host, pool := hostpool.Cut(place)
	return slices.Contains([]string{"", place, host, hostID, host + "#" + pool}, asked)
}

// zonesOf returns the zones of a host's pools, or the host's own zone if it has no pools.
func zonesOf(h *tarnv1.Host) []string {
	if len(h.GetPools()) == 0 {
		return []string{h.GetAvailabilityZone()}
	}
	var zones []string
	for _, p := range h.GetPools() {
		if zone := schedule.ZoneOf(h, p); !slices.Contains(zones, zone) {
			zones = append(zones, zone)
		}
	}
	return zones
}
