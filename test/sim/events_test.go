package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
)

// event is a kind of step.
type event struct {
	name string
	// weight is its relative frequency among the events that are possible.
	weight int
	// draw chooses its arguments. It returns nil if the event is pointless now.
	draw func(chooser) []string
	// do carries it out. An error is the refusal of an operator's call, and breaks no law.
	do func(*world, []string) error
}

// faults happen to machines.
var faults = []event{
	{"off", 12, chooser.running, (*world).off},
	{"boot", 10, chooser.stopped, (*world).boot},
	{"crash", 3, chooser.anyHost, (*world).crash},
	{"restart", 3, chooser.anyHost, (*world).restart},
	{"stop", 1, chooser.anyHost, (*world).stop},
	{"cut", 10, chooser.links, (*world).cut},
	{"drop", 2, chooser.links, (*world).drop},
	{"block", 2, chooser.links, (*world).block},
	{"mend-links", 6, chooser.ifLinksAreCut, (*world).mendLinks},
	{"lose-pool", 2, chooser.anyHost, (*world).losePool},
	{"freeze", 2, chooser.anyHost, (*world).freeze},
	{"mend-disks", 4, chooser.ifDisksFail, (*world).mendDisks},
	{"mount", 5, chooser.hostAndOption, (*world).mountReplicas},
	{"expire", 6, chooser.hostWithoutRenewals, (*world).expire},
	{"holidays", 3, chooser.always, (*world).holidays},
	{"upgrade", 3, chooser.oldNode, (*world).upgrade},
	{"pause-writes", 1, chooser.anyShare, (*world).pauseWrites},
	{"resume-writes", 1, chooser.always, (*world).resumeWrites},
	{"await", 12, chooser.ifAwaited, (*world).await},
}

// calls are those of operators. The ones without a weight begin a schedule.
var calls = []event{
	{"share", 0, nil, (*world).createShare},
	{"calm", 0, nil, (*world).calm},
	{"copy", 4, chooser.placeForCopy, (*world).createCopy},
	{"delete-copy", 2, chooser.anyCopy, (*world).deleteCopy},
	{"allow", 1, chooser.newClient, (*world).allow},
	{"deny", 4, chooser.allowedClient, (*world).deny},
	{"promote", 4, chooser.anyCopy, (*world).promote},
	{"force", 4, chooser.anyCopy, (*world).force},
	{"cancel", 10, chooser.movingShare, (*world).cancel},
	{"fail-over", 16, chooser.troubledOwner, (*world).failOver},
	{"take-over", 24, chooser.survivor, (*world).takeOver},
	{"drain", 1, chooser.hostAtHome, (*world).drain},
	{"evacuate", 2, chooser.hostAtHome, (*world).evacuate},
	{"fail-back", 1, chooser.hostAtHome, (*world).failBack},
	{"remove", 12, chooser.removableHost, (*world).removeHost},
	{"recover", 24, chooser.lostShare, (*world).recoverShare},
}

// chooser draws the arguments of events that fit the present state of a world.
type chooser struct {
	*world
	r    *rand.Rand
	tree bool // the schedule has a tree in place of shares
	// victims are the machines that lose their power, or their links to others.
	victims []*machine
}

// when returns no arguments for an event that is possible, and otherwise nil.
func when(possible bool) []string {
	if possible {
		return []string{}
	}
	return nil
}

func (c chooser) oneOf(choices [][]string) []string {
	if len(choices) == 0 {
		return nil
	}
	return pick(c.r, choices)
}

// machineThat names one of the machines that fit. Every other time it prefers the owners of shares.
func (c chooser) machineThat(fits func(*machine) bool) []string {
	var all, owners [][]string
	for _, m := range c.machines {
		if !fits(m) {
			continue
		}
		if all = append(all, []string{m.name}); c.oracle.ownsShares(m) {
			owners = append(owners, []string{m.name})
		}
	}
	if len(owners) > 0 && c.r.IntN(2) == 0 {
		return c.oneOf(owners)
	}
	return c.oneOf(all)
}

func namesOf(machines []*machine) (names []string) {
	for _, m := range machines {
		names = append(names, m.name)
	}
	return names
}

// group names one machine, or the nodes, the hosts, or all machines.
func (c chooser) group() []string {
	return namesOf(pick(c.r, [][]*machine{{pick(c.r, c.machines)}, c.nodes, c.nodes, c.hosts, c.machines}))
}

func (c chooser) running() []string {
	if c.r.IntN(4) == 0 {
		return namesOf(pick(c.r, [][]*machine{c.victims, c.hosts}))
	}
	return c.machineThat(func(m *machine) bool { return m.on() && slices.Contains(c.victims, m) })
}

func (c chooser) stopped() []string {
	one := c.machineThat(func(m *machine) bool { return !m.on() || m.host != nil && m.host.process == nil })
	if one != nil && c.r.IntN(4) == 0 {
		return []string{}
	}
	return one
}

func (c chooser) links() []string {
	from := c.machineThat(func(m *machine) bool { return slices.Contains(c.victims, m) })
	if to := slices.DeleteFunc(c.group(), func(name string) bool { return name == from[0] }); len(to) > 0 {
		return append(from, to...)
	}
	return nil
}

func (c chooser) always() []string        { return when(true) }
func (c chooser) ifLinksAreCut() []string { return when(len(c.net.dropped)+len(c.net.blocked) > 0) }
func (c chooser) ifAwaited() []string     { return when(c.oracle.service.awaited()) }

func (c chooser) ifDisksFail() []string {
	return when(slices.ContainsFunc(c.hosts, func(m *machine) bool { return m.host.frozen || m.host.poolLost.Load() }))
}

func (c chooser) anyHost() []string {
	return c.machineThat(func(m *machine) bool { return m.host != nil && m.on() })
}

func (c chooser) hostAtHome() []string { return c.machineThat((*machine).isAtHome) }

func (c chooser) hostWithoutRenewals() []string {
	return c.machineThat(func(m *machine) bool { return c.cluster.ShortCertificates && m.isAtHome() && !c.reachesANode(m) })
}

func (c chooser) oldNode() []string {
	return c.machineThat(func(m *machine) bool { return m.node != nil && m.node.old })
}

func (c chooser) troubledOwner() []string {
	return c.machineThat(func(m *machine) bool {
		canMove := func(s *tarnv1.Share) bool {
			return c.oracle.hostOf(c.oracle.ownerOf(s)) == m && slices.ContainsFunc(c.oracle.copiesOf(s), c.isLed)
		}
		return slices.ContainsFunc(c.oracle.shares(), canMove) && !c.isLed(m)
	})
}

func (c chooser) survivor() []string {
	oneIsOff := c.cluster.Shape == twoServers && c.nodes[0].on() != c.nodes[1].on() && len(c.quorum()) == 0
	return c.machineThat(func(m *machine) bool { return oneIsOff && m.node != nil && m.on() })
}

func (c chooser) removableHost() []string {
	return c.machineThat(func(m *machine) bool {
		return m.isAtHome() && !m.on() && c.oracle.isMember(m) && !c.oracle.ownsShares(m) && len(c.quorum()) > 0
	})
}

func (c chooser) shareThat(fits func(*tarnv1.Share) bool) []string {
	var all [][]string
	for _, s := range c.oracle.shares() {
		if fits(s) {
			all = append(all, []string{s.GetName()})
		}
	}
	return c.oneOf(all)
}

func (c chooser) anyShare() []string    { return c.shareThat(func(*tarnv1.Share) bool { return true }) }
func (c chooser) movingShare() []string { return c.shareThat(isMoving) }

// shareAndHost names a share and a host that fit, if there is a leader to ask.
func (c chooser) shareAndHost(fits func(*tarnv1.Share, *machine) bool) []string {
	var all [][]string
	for _, s := range c.oracle.shares() {
		for _, m := range c.hosts {
			if len(c.quorum()) > 0 && fits(s, m) {
				all = append(all, []string{s.GetName(), m.name})
			}
		}
	}
	return c.oneOf(all)
}

func (c chooser) placeForCopy() []string {
	return c.shareAndHost(func(s *tarnv1.Share, m *machine) bool { return c.oracle.replicaOn(s, m) == nil })
}

func (c chooser) anyCopy() []string {
	return c.shareAndHost(func(s *tarnv1.Share, m *machine) bool {
		r := c.oracle.replicaOn(s, m)
		return r != nil && r != c.oracle.ownerOf(s)
	})
}

func (c chooser) lostShare() []string {
	return c.shareAndHost(func(s *tarnv1.Share, m *machine) bool { return c.oracle.isLostAtHome(s) && m.isAtHome() && c.isLed(m) })
}

func (c chooser) newClient() []string {
	if share := c.anyShare(); share != nil {
		return append(share, fmt.Sprintf("10.%d.%d.0/24", c.r.IntN(256), c.r.IntN(256)))
	}
	return nil
}

func (c chooser) allowedClient() []string {
	var all [][]string
	for _, client := range slices.Sorted(maps.Keys(c.oracle.denials.allowed)) {
		all = append(all, []string{client})
	}
	return c.oneOf(all)
}
