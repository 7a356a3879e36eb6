package display

import (
	"cmp"
	"fmt"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// HeldOrder describes an order that waits on an off-site host.
func HeldOrder(o *tarnv1.HeldOrder) string {
	text := map[tarnv1.HeldOrderKind]string{
		tarnv1.HeldOrderKind_HELD_ORDER_KIND_DELETION: "the deletion of the copy",
		tarnv1.HeldOrderKind_HELD_ORDER_KIND_POLICY:   "the end of the rule",
		tarnv1.HeldOrderKind_HELD_ORDER_KIND_SNAPSHOT: "the deletion of the snapshot",
		tarnv1.HeldOrderKind_HELD_ORDER_KIND_PURGE:    "the purge of the divergent copy",
	}[o.GetKind()]
	if o.GetDetail() != "" {
		text += fmt.Sprintf(" %q", o.GetDetail())
	}
	until := "the host is back and its hold time has passed"
	if o.GetUntil() != nil {
		until = o.GetUntil().AsTime().Format(time.RFC3339)
	}
	return fmt.Sprintf("%s of share %q waits until %s", text, cmp.Or(o.GetShareName(), o.GetShareId()), until)
}

// HeldOrders describes the first of several orders, and counts the others.
func HeldOrders(all []*tarnv1.HeldOrder) string {
	if len(all) == 1 {
		return HeldOrder(all[0])
	}
	return fmt.Sprintf("%s, and %d more", HeldOrder(all[0]), len(all)-1)
}
