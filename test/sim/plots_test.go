package sim

import (
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// A plot aims random events at a critical moment, which single events seldom reach. It is a list of stages.
type plot []stage

// stage is one of some events, after a pause of up to longest. It is left out if none of them is possible.
type stage struct {
	longest time.Duration
	target  target
	events  string
}

// target says which hosts the events of a stage choose from.
type target int

const (
	anyMachine target = iota
	theOwner
	aCopy
	firstOwner // the owner at the beginning of the plot
)

// An event that is named several times is drawn more often.
const (
	operations = "promote promote force revert revert revert-to drain copy delete-copy snapshot drop-snapshot deny evacuate purge recover-at"
	strikes    = "off off off-leader crash isolate lag tear fill busy slow-unmounts lose-pool freeze " +
		"tool-snapshot cancel revert revert snapshot force zfs-rename"
	delays  = "lag lag tear fill stop slow-member slow-member slow-member pause-writes wait"
	changes = "snapshot snapshot deny deny keep-copy tool-snapshot " +
		"zfs-destroy zfs-destroy zfs-destroy zfs-destroy zfs-rename zfs-rename zfs-create pause-writes wait"
	departures = "off off off off isolate shut-down lose-pool"
	failovers  = "fail-over fail-over force force-within take-over take-over recover await"
	// again stands for the event of the last stage, with new arguments.
	again   = "again"
	returns = "boot boot mend-links mend-disks"
)

const (
	atOnce  = 0
	soon    = 3 * time.Second
	later   = 20 * time.Second
	aMinute = time.Minute
	late    = 2 * time.Minute
)

var (
	// A fault strikes a running operation.
	strike = plot{{soon, anyMachine, operations}, {100 * time.Millisecond, anyMachine, strikes}, {time.Second, anyMachine, strikes}}
	// An operator does not wait for a slow one.
	impatience = plot{{soon, aCopy, "off off off busy slow-unmounts lag"}, {aMinute, anyMachine, operations}, {atOnce, anyMachine, again}}
	// People and programs on the owner are in the way.
	obstruction = plot{{soon, theOwner, "busy pause-writes"}, {soon, theOwner, "revert roll-back promote"}, {late, anyMachine, "wait"}}
	// The owner is lost while a copy is behind.
	lateLoss = plot{
		{aMinute, aCopy, delays}, {later, theOwner, changes}, {late, theOwner, departures},
		{later, anyMachine, failovers}, {later, anyMachine, returns}, {later, anyMachine, "purge acknowledge delete-copy wait"},
	}
	// Its successor decides something, and is lost before the first owner is back.
	seesaw = plot{
		{later, theOwner, "off"}, {later, anyMachine, failovers}, {later, theOwner, changes},
		{later, theOwner, "off"}, {soon, firstOwner, "boot"}, {later, anyMachine, failovers},
	}
	// Replicas get different histories, and tarn removes one of them.
	removal = plot{
		{soon, theOwner, "tool-timer tool-timer keep-copy keep"}, {aMinute, aCopy, "keep-copy snapshot lag wait wait"},
		{aMinute, aCopy, "drain drain replace"}, {later, anyMachine, strikes + " wait wait wait wait wait wait"},
	}
	// An operator clears up, perhaps after the owner was lost.
	clearance = plot{
		{later, theOwner, "lose-pool off zfs-destroy promote wait wait"}, {aMinute, anyMachine, "delete-copy wait"},
		{later, anyMachine, "delete-share"}, {soon, anyMachine, strikes + " wait wait wait wait wait wait"},
	}
	// A copy is away for long, while tarn makes a spare or drains the owner.
	absence = plot{
		{soon, anyMachine, "replicas replicas keep"}, {later, aCopy, "off isolate lag"}, {late, theOwner, "drain wait wait"},
		{aMinute, anyMachine, returns}, {late, theOwner, "off wait wait"},
	}
	// A partition leaves one copy with the owner, and one with the leader.
	division = plot{
		{soon, anyMachine, "copy"}, {aMinute, theOwner, "divide"}, {aMinute, anyMachine, "force force fail-over deny"}, {atOnce, anyMachine, "await"},
	}
	// The owner is cut off during a first copy, from the leader first.
	firstCopy = plot{
		{soon, anyMachine, "delete-copy wait"}, {later, anyMachine, "copy"}, {soon, theOwner, "cut-from-nodes"},
		{later, theOwner, "isolate"}, {aMinute, anyMachine, "force fail-over"}, {atOnce, anyMachine, "await"},
	}
	// The owner dies while one member is far behind, and no person steps in.
	straggler = plot{
		{later, anyMachine, "slow-member"}, {aMinute, anyMachine, "wait"}, {late, theOwner, "off"}, {aMinute, anyMachine, "await"},
	}
	// An off-site host is told to give up states that are older than its hold time.
	oldStates = plot{
		{soon, anyMachine, "keep-distant-copy wait"}, {late, anyMachine, "keep-state snapshot"}, {late, anyMachine, "wait"},
		{late, anyMachine, "drop-snapshot keep-distant-copy"}, {late, anyMachine, "wait"},
	}
)

// anyPlot prefers the plots that get far in this cluster.
func (c chooser) anyPlot() plot {
	plots := []plot{strike, strike, impatience, impatience, obstruction, lateLoss, seesaw, removal, absence, clearance}
	if c.cluster.Hosts > 2 {
		plots = append(plots, removal, removal, removal, absence, absence)
	}
	if c.cluster.Shape == threeNodes && c.cluster.Hosts > 2 {
		plots = append(plots, division, division)
	}
	if c.cluster.Shape == threeNodes && c.cluster.FirstCopy > 0 {
		plots = append(plots, firstCopy)
	}
	if c.cluster.ShortHold {
		plots = append(plots, oldStates, oldStates)
	}
	if c.tree {
		plots = append(plots, lateLoss, lateLoss, lateLoss, lateLoss, clearance, straggler, straggler)
	}
	return pick(c.r, plots)
}

// playPlot yields the steps of a plot, and returns their number, or -1 if the schedule has ended.
func (c chooser) playPlot(p plot, yield func(step) bool) (steps int) {
	first, last := c.hostsOf(theOwner), step{}
	for _, s := range p {
		if s.longest > 0 && !yield(step{pause: c.pause(s.longest), event: "wait"}) {
			return -1
		}
		if c.aim = c.hostsOf(s.target); s.target == firstOwner {
			c.aim = first
		}
		var choices []step
		for name := range strings.FieldsSeq(strings.ReplaceAll(s.events, again, last.event)) {
			if args := c.eventNamed(name).draw(c); args != nil {
				choices = append(choices, step{event: name, args: args})
			}
		}
		if steps++; len(choices) == 0 {
			continue
		}
		if last = pick(c.r, choices); !yield(last) {
			return -1
		}
	}
	return steps
}

// hostsOf returns the hosts that fit a target for any share, or nil for all machines.
func (c chooser) hostsOf(t target) []*machine {
	return slices.DeleteFunc(slices.Clone(c.hosts), func(m *machine) bool {
		hasCopy := func(s *tarnv1.Share) bool { return slices.Contains(c.oracle.copiesOf(s), m) }
		return !(t == theOwner && c.oracle.ownsShares(m) || t == aCopy && slices.ContainsFunc(c.oracle.shares(), hasCopy))
	})
}
