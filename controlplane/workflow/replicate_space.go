package workflow

import (
	"cmp"
	"fmt"
	"math"
	"path"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	"tarn/internal/display"
	"tarn/internal/reserved"
	tarnv1 "tarn/proto/tarn/v1"
)

const gib = 1 << 30

// CopiedBytes returns the size of a dataset that is to be replicated, without reservations and the datasets that are left out.
func CopiedBytes(found *tarnv1.ManageFinding) int64 {
	return max(0, found.GetUsedBytes()-found.GetReservedBytes()-LeftOutBytes(found.GetTree().GetLeftOut())-found.GetTree().GetAsideBytes())
}

// LeftOutBytes returns the size of the datasets that a tree leaves out.
func LeftOutBytes(all []*tarnv1.LeftOutDataset) (n int64) {
	for _, d := range all {
		if !d.GetBelowShare() {
			n += d.GetUsedBytes()
		}
	}
	return n
}

// poolFor returns a pool as one of its datasets sees it: a reservation above that dataset counts as free.
func poolFor(p *tarnv1.Pool, dataset string) *tarnv1.Pool {
	own, others := reserved.Split(p.GetReservations(), dataset)
	if own > 0 {
		p = proto.CloneOf(p)
		p.FreeCapacityGib, p.Reservations = p.GetFreeCapacityGib()+float64(own)/gib, others
	}
	return p
}

// copyPool returns the chosen pool as the copy sees it.
func (r *replication) copyPool() *tarnv1.Pool {
	name := cmp.Or(r.copyDataset(), r.req.GetInto())
	if _, below, _ := strings.Cut(r.req.GetDataset(), "/"); name == "" && r.inPlace && !r.to.GetOffsite() {
		name = path.Join(r.pool, below)
	}
	return poolFor(poolOf(r.to, r.pool), name)
}

// checkRoom refuses a new copy that the scheduler would not place on the chosen pool.
func (r *replication) checkRoom(found *tarnv1.ManageFinding) error {
	p := r.copyPool()
	if r.copyDataset() != "" || r.continuesOffer || hasRoom(p, found) {
		return nil
	}
	next := "make room there, or name another pool of `tarn pool list`"
	if advice := reserved.Advice(p.GetReservations(), r.to.GetName()); advice != "" {
		next = advice + "; or name another pool of `tarn pool list`"
	}
	return refused(cause.NoPlace, "%s#%s %s", r.to.GetName(), r.pool, lackOfRoom(p, found)).next("%s", next)
}

// planSpace adds the pools that may lack space to the plan. They are no obstacle, since the needs are estimates.
func (r *replication) planSpace(plan *tarnv1.ReplicatePlan) {
	found := plan.GetPreview().GetFinding()
	source, _, _ := strings.Cut(r.req.GetDataset(), "/")
	plan.TightSource = tightPool(r.from, poolFor(poolOf(r.from, source), r.req.GetDataset()), found.GetSnapshotNeed().GetBytes())
	sent := CopiedBytes(found)
	if r.copyDataset() != "" {
		sent = 0 // the size of the changes is not known
	}
	plan.TightCopy = tightPool(r.to, r.copyPool(), sent)
}

// tightPool describes a pool that lacks the needed bytes, or that is nearly full and has reservations. It is nil for others.
func tightPool(h *tarnv1.Host, p *tarnv1.Pool, needed int64) *tarnv1.TightPool {
	out := &tarnv1.TightPool{Host: h.GetName(), Pool: p.GetName(), FreeBytes: int64(p.GetFreeCapacityGib() * gib), Reservations: p.GetReservations()}
	switch {
	case needed > out.GetFreeBytes():
		out.NeededBytes = needed
	case p.GetReservations() == nil || !display.NearlyFull(p, p.GetFreeCapacityGib(), p.GetTotalCapacityGib()):
		return nil
	}
	return out
}

// lackOfRoom says why hasRoom is false.
func lackOfRoom(p *tarnv1.Pool, found *tarnv1.ManageFinding) string {
	reserve := p.GetTotalCapacityGib() * float64(p.GetReservedPercentage()) / 100
	needed := math.Ceil(float64(found.GetSizeGib()) / max(1, p.GetMaxOverSubscriptionRatio()))
	text := fmt.Sprintf("has %s free, and needs %.0f GiB", display.Bytes(int64(p.GetFreeCapacityGib()*gib)), needed)
	if reserve > 0 {
		text += " beside its reserve of " + display.Bytes(int64(reserve*gib))
	}
	return text + fmt.Sprintf(" for the copy: the share has %s of data, and a size of %d GiB. Sizes are whole GiB, at least one",
		display.Bytes(CopiedBytes(found)), found.GetSizeGib())
}

// hasRoom reports whether a share fits into a pool's free space, by the scheduler's formula.
func hasRoom(p *tarnv1.Pool, found *tarnv1.ManageFinding) bool {
	free := p.GetFreeCapacityGib() - p.GetTotalCapacityGib()*float64(p.GetReservedPercentage())/100
	return float64(found.GetSizeGib()) <= math.Floor(free)*max(1, p.GetMaxOverSubscriptionRatio())
}
