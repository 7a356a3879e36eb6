package pools

import (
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
