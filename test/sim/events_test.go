package sim

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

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
	{"off-leader", 2, chooser.ifThreeNodes, (*world).offLeader},
	{"shut-down", 2, chooser.anyHost, (*world).shutDown},
	{"isolate", 1, chooser.anyHost, (*world).isolate},
	{"cut-from-nodes", 0, chooser.anyHost, (*world).cutFromNodes},
	{"divide", 0, chooser.ownerAndTwoCopies, (*world).divide},
	{"lag", 1, chooser.anyHost, (*world).lag},
	{"cut", 10, chooser.links, (*world).cut},
	{"drop", 2, chooser.links, (*world).drop},
	{"block", 2, chooser.links, (*world).block},
	{"mend-links", 6, chooser.ifLinksAreCut, (*world).mendLinks},
	{"lose-pool", 2, chooser.anyHost, (*world).losePool},
	{"nfs-down", 0, chooser.anyHost, (*world).stopNFS},
	{"refuse-acls", 0, nil, (*world).refuseACLs},
	{"spoil-files", 0, nil, (*world).spoilFiles},
	{"freeze", 2, chooser.hostAndPart, (*world).freeze},
	{"mend-disks", 4, chooser.ifDisksFail, (*world).mendDisks},
	{"mount", 5, chooser.hostAndOption, (*world).mountReplicas},
	{"expire", 6, chooser.hostWithoutRenewals, (*world).expire},
	{"holidays", 3, chooser.always, (*world).holidays},
	{"upgrade", 3, chooser.oldNode, (*world).upgrade},
	{"release", 0, nil, (*world).changeRelease},
	{"pause-writes", 1, chooser.anyShare, (*world).pauseWrites},
	{"resume-writes", 1, chooser.always, (*world).resumeWrites},
	{"await", 12, chooser.ifAwaited, (*world).await},
	{"wait", 0, chooser.always, func(*world, []string) error { return nil }},
}

// calls are those of operators. The ones without a weight begin a schedule.
var calls = []event{
	{"share", 0, nil, (*world).createShare},
	{"calm", 0, nil, (*world).calm},
	{"copy", 4, chooser.placeForCopy, (*world).createCopy},
	{"delete-copy", 2, chooser.anyCopy, (*world).deleteCopy},
	{"allow", 1, chooser.newClient, valid((*world).allow)},
	{"deny", 4, chooser.allowedClient, (*world).deny},
	{"read-only", 0, chooser.allowedClient, (*world).limitToReading},
	{"on-isolation", 0, nil, (*world).setOnIsolation},
	{"promote", 4, chooser.anyCopy, (*world).promote},
	{"promote-or-fail-over", 0, nil, (*world).promoteOrFailOver},
	{"force", 4, chooser.anyCopy, (*world).force},
	{"force-within", 2, chooser.copyAndAge, (*world).force},
	{"cancel", 10, chooser.movingShare, (*world).cancel},
	{"fail-over", 16, chooser.troubledOwner, (*world).failOver},
	{"take-over", 24, chooser.survivor, (*world).takeOver},
	{"drain", 1, chooser.hostAtHome, (*world).drain},
	{"replace", 1, chooser.twoHosts, (*world).replaceHost},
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
	// aim has the only machines to choose, unless it is empty.
	aim []*machine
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
		if !fits(m) || len(c.aim) > 0 && !slices.Contains(c.aim, m) {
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
	if len(c.aim) == 0 && c.r.IntN(4) == 0 {
		return namesOf(pick(c.r, [][]*machine{c.victims, c.hosts}))
	}
	return c.machineThat(func(m *machine) bool { return m.on() && slices.Contains(c.victims, m) })
}

func (c chooser) stopped() []string {
	one := c.machineThat(func(m *machine) bool { return !m.on() || m.host != nil && m.host.process == nil })
	if one != nil && len(c.aim) == 0 && c.r.IntN(4) == 0 {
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
func (c chooser) ifThreeNodes() []string  { return when(len(c.quorum()) == 3) }
func (c chooser) ifAwaited() []string     { return when(c.oracle.service.awaited()) }

func (c chooser) ifDisksFail() []string {
	return when(slices.ContainsFunc(c.hosts, func(m *machine) bool { return m.host.frozen || m.host.any() }))
}

func (c chooser) anyHost() []string {
	return c.machineThat(func(m *machine) bool { return m.host != nil && m.on() })
}

func (c chooser) hostAndPart() []string {
	return with(c.anyHost(), pick(c.r, [][]string{nil, {"rights"}})...)
}

func (c chooser) hostAtHome() []string { return c.machineThat((*machine).isAtHome) }

func (c chooser) twoHosts() []string {
	old := c.hostAtHome()
	c.aim = nil
	if by := c.machineThat(func(m *machine) bool { return old != nil && m.isAtHome() && m.name != old[0] }); by != nil {
		return append(old, by...)
	}
	return nil
}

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

// shareAndPlace names a share and a pool that fit, if there is a leader to ask.
func (c chooser) shareAndPlace(fits func(*tarnv1.Share, place) bool) []string {
	var all [][]string
	for _, s := range c.oracle.shares() {
		for _, m := range c.hosts {
			for _, pool := range c.poolsOf(m) {
				if p := (place{m, pool}); len(c.quorum()) > 0 && fits(s, p) {
					all = append(all, []string{s.GetName(), strings.TrimSuffix(p.String(), "#"+poolName)})
				}
			}
		}
	}
	return c.oneOf(all)
}

func (c chooser) placeForCopy() []string {
	return c.shareAndPlace(func(s *tarnv1.Share, p place) bool { return c.oracle.replicaIn(s, p) == nil })
}

func (c chooser) anyCopy() []string {
	return c.shareAndPlace(func(s *tarnv1.Share, p place) bool {
		r := c.oracle.replicaIn(s, p)
		return r != nil && r != c.oracle.ownerOf(s)
	})
}

func (c chooser) copyAndAge() []string { return with(c.anyCopy(), c.age()) }

func (c chooser) lostShare() []string {
	return c.shareAndPlace(func(s *tarnv1.Share, p place) bool {
		return c.oracle.isLostAtHome(s) && p.isFirst() && c.isLed(p.machine)
	})
}

func (c chooser) newClient() []string {
	if share := c.shareThat(func(s *tarnv1.Share) bool { return !isBackup(s) }); share != nil {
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

// cutFromNodes cuts a host off from three nodes that have machines of their own.
func (w *world) cutFromNodes(args []string) error { return w.cut([]string{args[0], "n1", "n2", "n3"}) }

// divide leaves an owner only the first of two copies, and the nodes only the second.
func (w *world) divide(args []string) error {
	owner, with, without := args[0], args[1], args[2]
	return errors.Join(w.cutFromNodes([]string{owner}), w.cutFromNodes([]string{with}), w.cut([]string{owner, without}))
}

func (c chooser) ownerAndTwoCopies() []string {
	var all [][]string
	for _, s := range c.oracle.shares() {
		owner := c.oracle.hostOf(c.oracle.ownerOf(s))
		copies := slices.DeleteFunc(c.oracle.copiesOf(s), func(m *machine) bool { return m == nil || m == owner })
		if owner != nil && len(copies) > 1 {
			all = append(all, []string{owner.name, copies[0].name, copies[1].name}, []string{owner.name, copies[1].name, copies[0].name})
		}
	}
	return c.oneOf(all)
}
