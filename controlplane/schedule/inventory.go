package schedule

import (
	"math"
	"sort"

	"github.com/google/btree"

	tarnv1 "tarn/proto/tarn/v1"
)

// classDegree is the degree of the B-trees that hold the pools of a class.
const classDegree = 16

// Usage is the provisioned size and the number of replicas on a pool.
type Usage struct {
	// ProvisionedGiB is the sum of the sizes of the replicas there.
	ProvisionedGiB int64
	Replicas       int
}

// Delta is a change of a pool's Usage: a new replica or, with negative numbers, a removed one.
type Delta struct {
	HostID   string
	Pool     string
	SizeGiB  int64
	Replicas int
	// UsedGiB are data that are still to arrive.
	UsedGiB float64
}

// Inventory has all pools, indexed for placement. Make one with NewInventory. It is not safe for
// concurrent use: Place only reads, all other methods write.
//
// Pools with the same zone, replication domain and capabilities form a class. Each class keeps its
// pools in order of preference, so a placement examines only the first fitting pools of each class.
type Inventory struct {
	hosts map[string]*hostEntry
	sets  []*setEntry
}

type hostEntry struct {
	host  *tarnv1.Host
	pools []*poolEntry
}

type setEntry struct {
	caps     *capabilitySet
	classes  []*class
	byDomain map[string][]*class
}

type class struct {
	zone   string
	domain string
	pools  *btree.BTreeG[*poolEntry] // most preferred first
}

type poolEntry struct {
	host     *tarnv1.Host
	pool     *tarnv1.Pool
	caps     *capabilitySet
	fullName string
	total    float64
	// free is negative if the free space is unknown.
	free  float64
	usage Usage
	// reservations are as last reported, or nil.
	reservations *tarnv1.Reservations

	// Computed from the above.
	fit     int64
	percent int

	class *class
}

// before reports whether e is preferred to o: more free capacity first, then fewer replicas, then by
// name.
func (e *poolEntry) before(o *poolEntry) bool {
	if e.percent != o.percent {
		return e.percent > o.percent
	}
	if e.usage.Replicas != o.usage.Replicas {
		return e.usage.Replicas < o.usage.Replicas
	}
	return e.fullName < o.fullName
}

// ZoneOf returns the availability zone of a pool: its own, or else that of its host.
func ZoneOf(h *tarnv1.Host, p *tarnv1.Pool) string {
	if zone := p.GetAvailabilityZone(); zone != "" {
		return zone
	}
	return h.GetAvailabilityZone()
}

func (e *poolEntry) zone() string { return ZoneOf(e.host, e.pool) }

// NewInventory returns an empty inventory.
func NewInventory() *Inventory {
	return &Inventory{hosts: make(map[string]*hostEntry)}
}

// PutHost adds or replaces a host. usage returns the Usage of each of its pools. The inventory keeps
// h, which must not be modified afterwards.
func (inv *Inventory) PutHost(h *tarnv1.Host, usage func(pool string) Usage) {
	inv.RemoveHost(h.GetId())
	entry := &hostEntry{host: h}
	for _, p := range h.GetPools() {
		e := &poolEntry{
			host: h, pool: p, total: p.GetTotalCapacityGib(), free: p.GetFreeCapacityGib(),
			fullName: PoolName(h.GetName(), h.GetBackend(), p.GetName()),
			usage:    usage(p.GetName()),
		}
		set := inv.set(newCapabilitySet(h, p))
		e.caps = set.caps
		e.measure()
		entry.pools = append(entry.pools, e)
		if stateRefusal(e) == "" && !h.GetOffsite() {
			e.class = set.class(ZoneOf(h, p), p.GetReplicationDomain())
			e.class.pools.ReplaceOrInsert(e)
		}
	}
	inv.hosts[h.GetId()] = entry
}

// RemoveHost forgets a host. Unknown ids are ignored.
func (inv *Inventory) RemoveHost(hostID string) {
	entry, ok := inv.hosts[hostID]
	if !ok {
		return
	}
	for _, e := range entry.pools {
		if e.class != nil {
			e.class.pools.Delete(e)
		}
	}
	delete(inv.hosts, hostID)
}

// Apply adds a Delta to a pool's usage. Unknown pools are ignored.
func (inv *Inventory) Apply(d Delta) {
	e := inv.pool(PoolRef{HostID: d.HostID, Pool: d.Pool})
	if e == nil {
		return
	}
	e.reindex(func() {
		e.usage.ProvisionedGiB += d.SizeGiB
		e.usage.Replicas += d.Replicas
		if e.free >= 0 {
			e.free = max(0, e.free-d.UsedGiB)
		}
	})
}

// SetCapacity stores a new measurement of a pool, in GiB. A negative free means that it is
// unknown. Unknown pools are ignored.
func (inv *Inventory) SetCapacity(ref PoolRef, total, free float64) {
	e := inv.pool(ref)
	if e == nil || (e.total == total && e.free == free) {
		return
	}
	e.reindex(func() { e.total, e.free = total, free })
}

// SetReport is SetCapacity for a host's report, which also has the pool's reservations.
func (inv *Inventory) SetReport(ref PoolRef, report *tarnv1.PoolReport) {
	inv.SetCapacity(ref, report.GetTotalCapacityGib(), report.GetFreeCapacityGib())
	if e := inv.pool(ref); e != nil {
		e.reservations = report.GetReservations()
	}
}

func (e *poolEntry) reindex(change func()) {
	if e.class != nil {
		e.class.pools.Delete(e)
	}
	change()
	e.measure()
	if e.class != nil {
		e.class.pools.ReplaceOrInsert(e)
	}
}

func (inv *Inventory) pool(ref PoolRef) *poolEntry {
	entry, ok := inv.hosts[ref.HostID]
	if !ok {
		return nil
	}
	for _, e := range entry.pools {
		if e.pool.GetName() == ref.Pool {
			return e
		}
	}
	return nil
}

// all returns every pool in the order of its name.
func (inv *Inventory) all() []*poolEntry {
	var out []*poolEntry
	for _, h := range inv.hosts {
		out = append(out, h.pools...)
	}
	sort.Slice(out, func(i, j int) bool { return out[i].fullName < out[j].fullName })
	return out
}

func (inv *Inventory) set(caps *capabilitySet) *setEntry {
	for _, s := range inv.sets {
		if s.caps.fingerprint == caps.fingerprint {
			return s
		}
	}
	s := &setEntry{caps: caps, byDomain: make(map[string][]*class)}
	inv.sets = append(inv.sets, s)
	return s
}

func (s *setEntry) class(zone, domain string) *class {
	for _, c := range s.byDomain[domain] {
		if c.zone == zone {
			return c
		}
	}
	c := &class{zone: zone, domain: domain, pools: btree.NewG(classDegree, (*poolEntry).before)}
	s.classes = append(s.classes, c)
	s.byDomain[domain] = append(s.byDomain[domain], c)
	return c
}

func (e *poolEntry) reserve() float64 { return e.total * float64(e.pool.GetReservedPercentage()) / 100 }

// dataReserve is the space that a new copy has to leave free. Below 5 % an agent begins to remove snapshots early.
func (e *poolEntry) dataReserve() float64 { return max(e.reserve(), e.total/20) }

// measure computes the largest share that still fits and how much of the
// virtual capacity is free.
//
// tarn's datasets have quotas but no reservations, so a pool's free space does not reflect the
// provisioned sizes. Without thin provisioning their sum must therefore also fit into the pool.
func (e *poolEntry) measure() {
	ratio := 1.0
	if e.pool.GetThinProvisioning() {
		ratio = e.pool.GetMaxOverSubscriptionRatio()
	}
	if e.total <= 0 || ratio < 1 {
		e.fit, e.percent = 0, 0
		return
	}
	reserved := e.reserve()
	promised := float64(e.usage.ProvisionedGiB)
	fit := e.total*ratio - promised
	if !e.pool.GetThinProvisioning() {
		fit -= reserved
	}
	if e.free >= 0 {
		fit = math.Min(fit, math.Floor(e.free-reserved)*ratio)
	}
	e.fit = int64(math.Max(0, math.Floor(fit)))
	e.percent = min(100, int(float64(e.fit)*100/(e.total*ratio)))
}
