package cli

import (
	"fmt"
	"io"

	"tarn/internal/reserved"
	tarnv1 "tarn/proto/tarn/v1"
)

// printSpacePlan names the pools that may lack space, and the reservations that are in the way.
func printSpacePlan(w io.Writer, plan *tarnv1.ReplicatePlan) {
	if p := plan.GetTightSource(); p.GetNeededBytes() > 0 {
		need := plan.GetPreview().GetFinding().GetSnapshotNeed()
		fmt.Fprintf(w, "  the first snapshots need %s besides the refreservation, and %s\n", bytesText(p.GetNeededBytes()), freeText(p))
		fmt.Fprintf(w, "  a dataset without a snapshot is not copied: make room, or run `%s` on %s\n",
			reserved.Release(&tarnv1.Reservation{Dataset: need.GetDataset()}), p.GetHost())
	} else if p != nil {
		fmt.Fprintf(w, "  its history has little room: %s\n", freeText(p))
		printReservations(w, p)
	}
	if p := plan.GetTightCopy(); p.GetNeededBytes() > 0 {
		fmt.Fprintf(w, "  the copy may not fit: it needs up to %s, and %s\n", bytesText(p.GetNeededBytes()), freeText(p))
	} else if p != nil {
		fmt.Fprintf(w, "  the copy has little room: %s\n", freeText(p))
	}
	printReservations(w, plan.GetTightCopy())
}

func freeText(p *tarnv1.TightPool) string {
	return fmt.Sprintf("%s#%s has %s free", p.GetHost(), p.GetPool(), bytesText(p.GetFreeBytes()))
}

func printReservations(w io.Writer, p *tarnv1.TightPool) {
	if advice := reserved.Advice(p.GetReservations(), p.GetHost()); advice != "" {
		fmt.Fprintf(w, "  %s\n", advice)
	}
}
