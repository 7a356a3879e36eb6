package sim

import (
	"cmp"
	"maps"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// ledger has the present files of one share, and what tarn has said about the writes that it lacks.
type ledger struct {
	head   *version
	writer mount // the last one
	// servedSince is when that began to take writes without a break, and servedUntil when it was last seen.
	servedSince, servedUntil time.Time
	// stated has the losses that the log has shown, and lost the real ones.
	stated []statedLoss
	lost   []*realLoss
	// settledAt is when an operator last acknowledged its losses, or purged their data.
	settledAt time.Time
	// recovery is set from an operator's call until the share has a new writer.
	recovery *recovery
	// lastRevert is the epoch of the last revert that the log has shown.
	lastRevert uint64
	// destroyed is when a person destroyed the dataset of this member.
	destroyed time.Time
	// rolledBack has the writes that a person took out of a writer's dataset. A copy may still have them, and serve them
	// between two takeovers.
	rolledBack map[mount][]*version
}

func (o *oracle) ledgerOf(share string) *ledger {
	if o.ledgers[share] == nil {
		o.ledgers[share] = &ledger{rolledBack: map[mount][]*version{}}
	}
	return o.ledgers[share]
}

// write lets a client change one file a second in each mount that takes writes.
func (o *oracle) write() {
	var busy []mount
	for _, m := range o.mounts {
		if !m.writable {
			continue
		}
		l, present := o.ledgerOf(m.share), o.versionIn(m.machine, m.dataset)
		if l.writer != m || time.Since(l.servedUntil) > tick {
			l.servedSince = time.Now()
		}
		if l.servedUntil = time.Now(); l.writer != m || l.head != present {
			o.follow(m, present)
		}
		if !o.idle[o.nameOf(m.share)] && (present == nil || time.Since(present.at) >= time.Second) {
			busy = append(busy, m)
		}
	}
	if len(busy) > 1 && o.random.IntN(4) == 0 && o.move(busy[0], pick(o.random, busy[1:])) {
		return
	}
	for _, m := range busy {
		o.store(m, o.versions.edit(o.random, o.ledgerOf(m.share).head))
	}
}

func (o *oracle) store(m mount, content files) {
	l := o.ledgerOf(m.share)
	l.head = cmp.Or(o.versions.write(m, l.head, content), l.head)
}

// move moves a file from one member of a tree to another, and reports whether there was one to move.
func (o *oracle) move(to, from mount) bool {
	source, target := o.ledgerOf(from.share).head.copyOfFiles(), o.ledgerOf(to.share).head.copyOfFiles()
	if len(source) == 0 || o.groupOf(from.share) != o.groupOf(to.share) {
		return false
	}
	name := slices.Min(slices.Collect(maps.Keys(source)))
	target[name] = source[name]
	delete(source, name)
	o.store(to, target)
	o.store(from, source)
	return true
}

// follow accepts a new writer of a share. Each write that it lacks must have been taken back by an operator, or be a stated loss.
func (o *oracle) follow(m mount, present *version) {
	o.w.note("    %s serves %s in epoch %d, with %s", m.machine.name, o.nameOf(m.share), m.epoch, o.describe(present))
	l := o.ledgerOf(m.share)
	o.checkRevert(l, m, present)
	takenBack := func(v *version) bool { return o.isReverted(m.share, v) || slices.Contains(l.rolledBack[m], v) }
	missing := slices.DeleteFunc(l.head.beyond(present), takenBack)
	if !o.checkRecovery(l, m, present, missing) {
		o.checkInstant(l, m, present, missing)
		if len(missing) > 0 {
			o.checkLoss(l, m, missing)
		}
	}
	l.writer, l.head, l.destroyed = m, present, time.Time{}
}

// shareWith returns nil if the log has no share with that id.
func (o *oracle) shareWith(id string) *tarnv1.Share {
	s, _ := o.log.Share(id)
	return s
}

func (o *oracle) nameOf(shareID string) string {
	return cmp.Or(o.shareWith(shareID).GetName(), shareID)
}

// groupOf returns the id of a member's group, or else the share's own.
func (o *oracle) groupOf(shareID string) string {
	return cmp.Or(o.shareWith(shareID).GetGroupId(), shareID)
}
