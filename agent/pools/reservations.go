package pools

import (
	"slices"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxReservations limits the reservations that a report names.
const maxReservations = 10

// ReportReservations returns the reservations of a pool for its report, or nil if it has none.
func ReportReservations(all []zfs.Reservation) *tarnv1.Reservations {
	if len(all) == 0 {
		return nil
	}
	out := &tarnv1.Reservations{UnusedBytes: zfs.UnusedBytes(all)}
	for _, r := range all[:min(len(all), maxReservations)] {
		out.Largest = append(out.Largest, &tarnv1.Reservation{Dataset: r.Dataset, Descendants: r.Descendants, UnusedBytes: r.Unused})
	}
	return out
}

// withOwnReservation counts a reservation of each pool's base as free space, since it is kept for tarn's replicas.
func withOwnReservation(list []zfs.PoolStatus, base string) []zfs.PoolStatus {
	list = slices.Clone(list)
	for i, p := range list {
		own := slices.IndexFunc(p.Reservations, func(r zfs.Reservation) bool {
			return r.Descendants && strings.HasPrefix(p.Name+"/"+base+"/", r.Dataset+"/")
		})
		if own >= 0 {
			list[i].Free += p.Reservations[own].Unused
			list[i].Reservations = slices.Concat(p.Reservations[:own], p.Reservations[own+1:])
		}
	}
	return list
}
