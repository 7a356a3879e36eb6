package reconcile

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// MaxRebalanceMoves limits the new moves of one plan.
const MaxRebalanceMoves = 1000

// Balancer plans moves of copies, and begins them. It is valid for one view.
type Balancer struct{ r *round }

// NewBalancer returns a Balancer. It costs O(shares).
func NewBalancer(policy Policy, view *raftfsm.View, observed *observe.Snapshot, ids func() string) Balancer {
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now, ids: ids}
	for share := range view.Shares() {
		if l := r.layoutOf(r.facts(share)); l != nil {
			r.layouts = append(r.layouts, l)
			l.noteTransfers()
		}
	}
	return Balancer{r}
}

// poolLoad is how full a pool is, and the copies that could leave it.
type poolLoad struct {
	schedule.PoolRef
	// ratio is the pool's over-subscription, and total and taken are in GiB.
	ratio, total, taken float64
	copies              []candidate
}

type candidate struct {
	*layout
	replica *tarnv1.Replica
}

// weight returns the GiB that a replica takes or has been promised, whichever is more.
func (p *poolLoad) weight(l *layout) float64 {
	return max(float64(l.share.GetSizeGib())/p.ratio, l.usedGiB(l.owner))
}

func (p *poolLoad) with(gib float64) float64 { return (p.taken + gib) / p.total }

// Plan returns the moves that are running, those that give a copy a zone of its own, and those that even out the pools.
func (b Balancer) Plan() (moves []*tarnv1.PlannedMove) {
	pools := b.loads()
	for _, l := range b.r.layouts {
		if rep := l.find(func(rep *tarnv1.Replica) bool { return rep.GetMovesFrom() != "" && !l.abandoned(rep) }); rep != nil {
			moves = append(moves, l.progress(rep))
		} else if s, due := l.spreadOut(); due && s.action == actCreate {
			moves = append(moves, l.queue(s, pools))
		} else if l.mayMove() {
			for _, rep := range l.all(l.mayRebalance) {
				if p := pools[poolOf(rep)]; p != nil {
					p.copies = append(p.copies, candidate{l, rep})
				}
			}
		}
	}
	order, moved := slices.Collect(maps.Values(pools)), map[*layout]bool{}
	for len(moved) < MaxRebalanceMoves {
		slices.SortFunc(order, func(a, b *poolLoad) int {
			return cmp.Or(cmp.Compare(a.with(0), b.with(0)), cmp.Compare(a.HostID, b.HostID), cmp.Compare(a.Pool, b.Pool))
		})
		l, s := relieve(order, moved)
		if l == nil {
			break
		}
		moved[l], moves = true, append(moves, l.queue(s, pools))
	}
	return moves
}

func poolOf(rep *tarnv1.Replica) schedule.PoolRef {
	return schedule.PoolRef{HostID: rep.GetHostId(), Pool: rep.GetPool()}
}

// loads returns the pools that take part. Data that belong to no share count in tenths of a pool, so that small
// changes do not alter the plan.
func (b Balancer) loads() map[schedule.PoolRef]*poolLoad {
	pools, foreign := map[schedule.PoolRef]*poolLoad{}, map[*poolLoad]float64{}
	for h := range b.r.view.Hosts() {
		seen := b.r.obs.Hosts[h.GetId()]
		if seen == nil || b.r.away(h) || h.GetOffsite() || h.GetEvacuated() || h.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED {
			continue
		}
		for _, pool := range h.GetPools() {
			report := seen.Pools[pool.GetName()]
			p := &poolLoad{HostID: h.GetId(), Pool: pool.GetName(), ratio: 1, total: cmp.Or(report.GetTotalCapacityGib(), pool.GetTotalCapacityGib())}
			if pool.GetThinProvisioning() {
				p.ratio = max(1, pool.GetMaxOverSubscriptionRatio())
			}
			if p.total > 0 && !b.r.view.OnlyLocalCopies(h.GetId(), pool.GetName()) {
				pools[p.PoolRef], foreign[p] = p, report.GetTotalCapacityGib()-report.GetFreeCapacityGib()
			}
		}
	}
	for _, l := range b.r.layouts {
		for _, rep := range l.share.replicas {
			if p := pools[poolOf(rep)]; p != nil {
				if foreign[p] -= l.usedGiB(rep); !raftfsm.IsGoing(rep) && !l.leaves(rep) {
					p.taken += p.weight(l)
				}
			}
		}
	}
	for p, gib := range foreign {
		p.taken += math.Floor(max(0, gib)/p.total*10) / 10 * p.total
	}
	return pools
}

// mayRebalance reports whether a copy is worth moving. One that its share may fail back to stays, and so does one that
// seems to have a history of its own, since its removal would be refused.
func (l *layout) mayRebalance(rep *tarnv1.Replica) bool {
	own, active := l.share.report(rep.GetId()).GetHistory(), l.share.report(l.owner.GetId()).GetHistory()
	older := len(extraspec.Keep(l.share.Share, rep).GetRules()) > 0 && active.GetSince().AsTime().Sub(own.GetSince().AsTime()) > 24*time.Hour
	return rep != l.owner && l.good(rep) && rep.GetSpareFor() == "" && rep.GetDisplacedInEpoch() == 0 && rep.GetManagedFrom() == "" &&
		!older && own.GetKeptStates() <= active.GetKeptStates()
}

// relieve returns a move from the fullest pool that has one, to the emptiest that stays no fuller than that. order
// begins with the emptiest pool. The copies that it has tried are dropped.
func relieve(order []*poolLoad, moved map[*layout]bool) (*layout, step) {
	for _, from := range slices.Backward(order) {
		for len(from.copies) > 0 {
			c := from.copies[0]
			if from.copies = from.copies[1:]; moved[c.layout] {
				continue
			}
			left := from.with(-from.weight(c.layout))
			for _, to := range order {
				if to.with(0) >= left {
					break
				}
				if to.with(to.weight(c.layout)) <= left+1e-12 {
					if s := c.moveTo(c.replica, to.PoolRef); s.action == actCreate {
						return c.layout, s
					}
				}
			}
		}
	}
	return nil, step{}
}

// moveTo returns the step that begins to move a copy to a pool.
func (l *layout) moveTo(rep *tarnv1.Replica, pool schedule.PoolRef) step {
	w := l.moveOf(rep)
	place, ok := schedule.At(l.request(w), l.inventory(), pool)
	worse := place.Zone != rep.GetAvailabilityZone() && (inZone(l.beside(rep), place.Zone) || l.view.EndsAddress(l.share.Share, nil, place.Zone))
	if !ok || worse || onHost(l.beside(rep), pool.HostID) {
		s := l.blocked("the pool cannot take it any more")
		s.old = rep
		return s
	}
	return step{action: actCreate, old: rep, site: l.siteAt(place, w)}
}

// queue returns the plan's entry for a step that begins a move, and counts the move as done.
func (l *layout) queue(s step, pools map[schedule.PoolRef]*poolLoad) *tarnv1.PlannedMove {
	l.charge(s.site)
	for ref, sign := range map[schedule.PoolRef]float64{poolOf(s.old): -1, poolOf(s.site.replica): 1} {
		if p := pools[ref]; p != nil {
			p.taken += sign * p.weight(l)
		}
	}
	m := l.describe(s)
	m.Move.Id = l.ids()
	return m
}

// progress returns the state of the move whose new copy is heir.
func (l *layout) progress(heir *tarnv1.Replica) *tarnv1.PlannedMove {
	s := step{old: l.share.replica(heir.GetMovesFrom()), heir: heir}
	for _, planned := range l.plan() {
		if planned.heir == heir {
			s = planned
		}
	}
	if l.lost(heir) {
		s.why = l.waits("for %s, which has the new copy and is not heard of", l.hostName(heir)).why
	}
	s.stuck = s.stuck || l.lost(heir) || l.lost(l.owner) || s.old != nil && l.lost(s.old)
	m := l.describe(s)
	if heir.GetMovesFrom() == "" {
		m.State = tarnv1.MoveState_MOVE_STATE_DONE
	}
	return m
}

// Advance returns the state of a move of the plan, and the command that begins it if its hosts are not busy.
func (b Balancer) Advance(move *tarnv1.Move) (*tarnv1.PlannedMove, *raftv1.Command) {
	share, _ := b.r.view.Share(move.GetShareId())
	l := b.r.layoutOf(b.r.facts(share))
	if l == nil {
		return &tarnv1.PlannedMove{Move: move, State: tarnv1.MoveState_MOVE_STATE_DONE}, nil // it has no copies to move any more
	}
	if heir := l.at(move.GetId()); heir != nil {
		return l.progress(heir), nil
	}
	old := l.at(move.GetFromReplicaId())
	if old == nil || old == l.owner || !l.mayMove() {
		return &tarnv1.PlannedMove{Move: move, State: tarnv1.MoveState_MOVE_STATE_BLOCKED, Detail: "its replicas have changed since the plan was made"}, nil
	}
	s := l.moveTo(old, schedule.PoolRef{HostID: move.GetToHostId(), Pool: move.GetToPool()})
	m := l.describe(s)
	if s.action != actCreate || l.busy(move.GetToHostId()) || l.busy(l.owner.GetHostId()) {
		return m, nil
	}
	l.noteTransfer(move.GetToHostId())
	m.State = tarnv1.MoveState_MOVE_STATE_RUNNING
	return m, l.create(s.site, move.GetId())
}
