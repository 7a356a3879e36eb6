package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// ledger has the confirmed writes of one share, and the losses that tarn has stated for it.
type ledger struct {
	writes []*write
	losses map[lossID]loss
	writer mount // the last one
	count  int   // of all writes
}

type write struct {
	text string
	at   time.Time
	// aside is set once the write is rightly missing from the share.
	aside bool
}

type lossID struct {
	epoch uint64
	from  int64
}

// loss is a stated time of lost writes.
type loss struct{ from, to time.Time }

func (o *oracle) ledgerOf(share string) *ledger {
	if o.ledgers[share] == nil {
		o.ledgers[share] = &ledger{losses: map[lossID]loss{}}
	}
	return o.ledgers[share]
}

// state notes that the writes between from and now are lost, unless the same loss was stated before.
func (l *ledger) state(epoch uint64, from time.Time) {
	id := lossID{epoch, from.UnixNano()}
	if _, known := l.losses[id]; !known || epoch == 0 {
		l.losses[id] = loss{from, time.Now()}
	}
}

func (l *ledger) isStated(w *write) bool {
	for _, loss := range l.losses {
		if !w.at.Before(loss.from) && !w.at.After(loss.to) {
			return true
		}
	}
	return false
}

func (o *oracle) noteLosses() {
	for s := range o.log.Shares() {
		for _, l := range s.GetLosses() {
			o.ledgerOf(s.GetId()).state(l.GetReport().GetEpochTo(), l.GetReport().GetKeptCreatedAt().AsTime())
		}
	}
}

// write lets a client write to each mount that takes writes. A new writer must have all writes whose loss was not stated.
func (o *oracle) write() {
	for _, m := range o.mounts {
		if !m.writable {
			continue
		}
		l, excused := o.ledgerOf(m.share), o.isExcused(m)
		if l.writer != m && !excused {
			o.w.note("    %s serves %s in epoch %d", m.machine.name, o.nameOf(m.share), m.epoch)
			o.checkInstant(l.writer, m)
			l.writer = m
			o.checkContent(m)
		}
		next := &write{text: fmt.Sprintf("<%s %d>", m.share[len(m.share)-6:], l.count), at: time.Now(), aside: excused}
		rests := o.idle[o.nameOf(m.share)] || len(l.writes) > 0 && time.Since(l.writes[len(l.writes)-1].at) < time.Second && !excused
		if !rests && m.machine.host.pool.Load().Write(m.dataset, next.text, false) == nil {
			l.writes, l.count = append(l.writes, next), l.count+1
		}
	}
}

func (o *oracle) nameOf(shareID string) string {
	s, _ := o.log.Share(shareID)
	return cmp.Or(s.GetName(), shareID)
}

func (o *oracle) checkContent(m mount) {
	l, content := o.ledgerOf(m.share), m.machine.host.pool.Load().Lying(m.dataset)
	for _, w := range l.writes {
		if w.aside || strings.Contains(content, w.text) {
			continue
		}
		if w.aside = true; !l.isStated(w) && !o.forked {
			o.w.broken(writesAreKept, "%s serves %s without the write of %s, whose loss was not stated", m.machine.name, o.nameOf(m.share), o.clock(w.at))
		}
	}
}

// checkAllKept demands that each confirmed write is in some dataset or snapshot.
func (o *oracle) checkAllKept() {
	for _, m := range o.mounts {
		if m.writable && !o.isExcused(m) {
			o.checkContent(m)
		}
	}
	var contents []string
	for _, m := range o.w.hosts {
		contents = append(contents, m.host.pool.Load().Contents()...)
	}
	for share, l := range o.ledgers {
		for _, w := range l.writes {
			if !slices.ContainsFunc(contents, func(content string) bool { return strings.Contains(content, w.text) }) {
				o.w.broken(writesAreKept, "the write of %s to %s is on no pool", o.clock(w.at), o.nameOf(share))
			}
		}
	}
}

// checkForecast demands that the plan of a failover states no long loss for a copy that was in sync to the end.
func (o *oracle) checkForecast(plan *tarnv1.PreviewFailoverResponse) {
	for _, s := range plan.GetShares() {
		inSync := s.GetHostName() != "" && slices.Contains(o.service.heirsOf(s.GetShareId()), o.w.machine(s.GetHostName()))
		if behind := s.GetBehind().AsDuration(); inSync && behind > failoverLimit {
			o.w.broken(writesAreKept, "a failover of %s is said to lose %s, and %s was in sync", s.GetShareName(), behind, s.GetHostName())
		}
	}
}
