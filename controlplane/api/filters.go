package api

import (
	"slices"
	"strings"

	"tarn/controlplane/gate"
	"tarn/controlplane/schedule"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkFilters refuses a list that is to be of a host or a zone that does not exist: an
// empty list would say that nothing is there. Hosts are known to operators only.
func checkFilters(v *raftfsm.View, who gate.Caller, host, zone string) error {
	if host != "" && who.IsOperator() {
		if _, err := hostByRef(v, hostPart(host)); err != nil {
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

// onHost tells whether a place, host@backend#pool, is the one asked for by its full name,
// by host#pool, or by its host's name or id.
func onHost(place, hostID, asked string) bool {
	_, pool, _ := strings.Cut(place, "#")
	return asked == "" || asked == place || asked == hostPart(place) || asked == hostID || asked == hostPart(place)+"#"+pool
}

// zonesOf are the zones in which a host has pools; its own where it has none.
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
