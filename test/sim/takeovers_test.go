package sim

import (
	"maps"
	"slices"
	"time"
)

// voidedLog is the time in which a server decided alone, before the other one took over from it without knowing that.
type voidedLog struct {
	from, to time.Time
	// met is set once the two servers have been together again.
	met bool
}

// covers reports whether a version was written under a discarded log that the surviving one cannot know yet.
func (l *voidedLog) covers(v *version) bool {
	return l != nil && v != nil && !l.met && !v.at.Before(l.from) && !v.at.After(l.to)
}

// tookOver notes a takeover. If the survivor was absent itself, its log replaces a newer one. The denials and the losses of
// that are due again when the servers have met.
func (o *oracle) tookOver(survivor, other *machine) {
	if o.absent == survivor {
		if o.voidedLog == nil || o.voidedLog.met {
			o.voidedLog = &voidedLog{from: o.absentSince}
		}
		o.voidedLog.to, o.log = time.Now(), survivor.node.state.View()
		o.reverts, o.doubtfulReverts = nil, append(o.doubtfulReverts, o.reverts...)
		clear(o.promisedSnapshots)
		clear(o.history.deliveries)
		clear(o.service.shares)
		o.noteLog()
		o.eachLoss(func(l *realLoss) { l.unknown = true })
		maps.DeleteFunc(o.denials.allowed, func(_ string, rule allowance) bool {
			_, stays := o.log.AccessRule(rule.GetId())
			return !stays
		})
	}
	if o.absent != other {
		o.absentSince = time.Now()
	}
	o.absent, o.service.wordOfBoot = other, survivor.boots
}

// noteEarlyTakeover notes the takeover of an absent server that serves before its operator has the answer.
func (o *oracle) noteEarlyTakeover() {
	serves := func(m mount) bool { return m.writable && m.machine == o.takingOver }
	if o.takingOver != nil && o.takingOver == o.absent && slices.ContainsFunc(o.mounts, serves) {
		o.tookOver(o.takingOver, o.takenOver)
	}
}

// reunite notes that two servers have been together for long enough.
func (o *oracle) reunite() {
	if o.absent = nil; o.voidedLog != nil {
		o.voidedLog.met = true
		o.eachLoss(func(l *realLoss) { l.unknown = false })
	}
}
