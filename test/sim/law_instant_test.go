package sim

import (
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// firstRoundTime is how long a copy has to be in sync with tarn:one_instant before the law holds for it.
const firstRoundTime = 20 * time.Second

// instants checks that no member of a group keeps a write that is later than one which another member has lost.
type instants struct {
	inSyncSince map[string]time.Time // by replica
	promised    map[string]bool      // by replica
	cuts        map[string]cut       // by promotion
}

// cut has the last kept write and the first lost one of a promotion. Either may be nil.
type cut struct{ kept, lost *write }

func newInstants() instants {
	return instants{map[string]time.Time{}, map[string]bool{}, map[string]cut{}}
}

func (o *oracle) notePromisedCopies() {
	for s := range o.log.Shares() {
		if s.GetExtraSpecs()["tarn:one_instant"] != "true" {
			continue
		}
		for _, r := range o.log.ReplicasOfShare(s.GetId()) {
			switch since, noted := o.instants.inSyncSince[r.GetId()]; {
			case r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
				delete(o.instants.inSyncSince, r.GetId())
			case !noted:
				o.instants.inSyncSince[r.GetId()] = time.Now()
			case time.Since(since) > firstRoundTime && !o.instants.promised[r.GetId()]:
				o.instants.promised[r.GetId()] = o.hasWriteAfter(r, since)
			}
		}
	}
}

// hasWriteAfter looks at the pool, since the log's word on a replica lasts while there is no leader.
func (o *oracle) hasWriteAfter(r *tarnv1.Replica, since time.Time) bool {
	content := o.hostOf(r).host.pool.Load().Lying(r.GetDataset())
	for _, w := range o.ledgerOf(r.GetShareId()).writes {
		if w.at.After(since.Add(firstRoundTime/2)) && strings.Contains(content, w.text) {
			return true
		}
	}
	return false
}

// checkInstant is called when a member gets a new writer.
func (o *oracle) checkInstant(former, m mount) {
	if former.replica == m.replica || !o.instants.promised[m.replica] || o.forked {
		return
	}
	s, _ := o.log.Share(m.share)
	op := s.GetFencing().GetOpId()
	c, content := o.instants.cuts[op], m.machine.host.pool.Load().Lying(m.dataset)
	for _, w := range o.ledgerOf(m.share).writes {
		switch kept := strings.Contains(content, w.text); {
		case w.aside:
		case kept && (c.kept == nil || w.at.After(c.kept.at)):
			c.kept = w
		case !kept && (c.lost == nil || w.at.Before(c.lost.at)):
			c.lost = w
		}
	}
	if o.instants.cuts[op] = c; c.kept != nil && c.lost != nil && c.kept.at.After(c.lost.at) {
		o.w.broken(oneInstant, "%s serves a group with the write of %s, and without that of %s", m.machine.name, o.clock(c.kept.at), o.clock(c.lost.at))
	}
}
