package reserved

import (
	"fmt"
	"slices"
	"strings"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// Split returns the reserved bytes that a dataset may write besides the pool's free space, and the other reservations, or nil.
func Split(all *tarnv1.Reservations, dataset string) (own int64, others *tarnv1.Reservations) {
	list := all.GetLargest()
	i := slices.IndexFunc(list, func(r *tarnv1.Reservation) bool {
		return r.GetDescendants() && strings.HasPrefix(dataset+"/", r.GetDataset()+"/")
	})
	if i < 0 {
		return 0, all
	}
	if own = list[i].GetUnusedBytes(); len(list) == 1 {
		return own, nil
	}
	return own, &tarnv1.Reservations{UnusedBytes: all.GetUnusedBytes() - own, Largest: slices.Concat(list[:i], list[i+1:])}
}

// Advice names the space that reservations keep, and the command that ends the largest. It is "" if there are none.
func Advice(all *tarnv1.Reservations, host string) string {
	if len(all.GetLargest()) == 0 {
		return ""
	}
	r := all.GetLargest()[0]
	if r.GetUnusedBytes() == all.GetUnusedBytes() {
		return fmt.Sprintf("a reservation keeps %s empty, which `%s` on %s frees", display.Bytes(r.GetUnusedBytes()), Release(r), host)
	}
	return fmt.Sprintf("reservations keep %s empty, of which `%s` on %s frees %s",
		display.Bytes(all.GetUnusedBytes()), Release(r), host, display.Bytes(r.GetUnusedBytes()))
}

// Release returns the command that ends a reservation.
func Release(r *tarnv1.Reservation) string {
	if r.GetDescendants() {
		return "zfs set reservation=none " + display.ShellWord(r.GetDataset())
	}
	return "zfs set refreservation=none " + display.ShellWord(r.GetDataset())
}
