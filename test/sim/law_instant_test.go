package sim

import (
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// firstRoundTime is how long the copy of a tree has to be in sync before the law holds for it.
const firstRoundTime = 20 * time.Second

// instants checks that no member of a group keeps a write that is later than one which another member has lost, and
// that the members and their names are those of that instant.
type instants struct {
	inSyncSince map[string]time.Time // by replica
	wasInSync   map[string]bool      // by replica
	promised    map[string]bool      // by replica
	cuts        map[string]cut       // by promotion
	renames     []rename
}

// rename is a person's zfs rename of a member, or of a dataset above it.
type rename struct {
	share, from string
	at          time.Time
}

// cut has the last kept write and the first lost one of a promotion. Either may be nil.
type cut struct{ kept, lost *version }

func newInstants() instants {
	return instants{inSyncSince: map[string]time.Time{}, wasInSync: map[string]bool{}, promised: map[string]bool{}, cuts: map[string]cut{}}
}

// hasInstants goes by CHANGELOG.md: by default a tree "fails over to one instant once the nodes and its hosts are upgraded".
// The hosts of the simulation are.
func (o *oracle) hasInstants(s *tarnv1.Share) bool {
	if wanted, isSet := s.GetExtraSpecs()["tarn:one_instant"]; isSet {
		return wanted != "false"
	}
	return o.log.CommandVersion() >= raftfsm.Version15
}

func (o *oracle) notePromisedCopies() {
	for s := range o.log.Shares() {
		if s.GetGroupId() == "" || !o.hasInstants(s) {
			continue
		}
		for _, r := range o.log.ReplicasOfShare(s.GetId()) {
			switch since, noted := o.instants.inSyncSince[r.GetId()]; {
			case r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
				delete(o.instants.inSyncSince, r.GetId())
			case !noted:
				o.instants.inSyncSince[r.GetId()], o.instants.wasInSync[r.GetId()] = time.Now(), true
			case time.Since(since) > firstRoundTime && !o.instants.promised[r.GetId()]:
				o.instants.promised[r.GetId()] = o.hasWriteAfter(r, since)
			}
		}
	}
}

// hasWriteAfter looks at the pool, since the log's word on a replica lasts while there is no leader.
func (o *oracle) hasWriteAfter(r *tarnv1.Replica, since time.Time) bool {
	v := newest(o.history.statesOf(r))
	return v != nil && v.at.After(since.Add(firstRoundTime/2))
}

// checkInstant is called when a member gets a new writer, which has present and lacks missing.
func (o *oracle) checkInstant(l *ledger, m mount, present *version, missing []*version) {
	op := o.shareWith(m.share).GetFencing().GetOpId()
	if l.writer.replica == m.replica || !o.instants.promised[m.replica] || o.forecasts[op].noInstant || o.voidedLog.covers(l.head) {
		return
	}
	if o.isMendedOffInstant(o.shareWith(m.share)) {
		return
	}
	if present != nil { // a former owner goes on from its own branch, and the earlier writes of the other one were lost before
		missing = slices.DeleteFunc(slices.Clone(missing), func(v *version) bool { return v.at.Before(present.at) })
	}
	c := o.instants.cuts[op]
	if present != nil && (c.kept == nil || present.at.After(c.kept.at)) {
		c.kept = present
	}
	if len(missing) > 0 && (c.lost == nil || missing[0].at.Before(c.lost.at)) {
		c.lost = missing[0]
	}
	if o.instants.cuts[op] = c; c.lost == nil {
		return
	}
	if c.kept != nil && c.kept.at.After(c.lost.at) {
		o.w.broken(oneInstant, "%s serves a group with the write of %s, and without that of %s", m.machine.name, o.clock(c.kept.at), o.clock(c.lost.at))
	}
	o.checkShape(l.writer, m, c.lost.at)
}

// isMendedOffInstant reports whether a member was mended, and its group's loss names it. promotion.md says: "Instants go on
// without a member that is new or is mended".
func (o *oracle) isMendedOffInstant(member *tarnv1.Share) bool {
	loss := o.shareWith(o.groupOf(member.GetId())).GetFencing().GetLoss()
	return o.ownerOf(member).GetDamagedGuid() != 0 && slices.Contains(loss.GetMembersOffInstant(), member.GetName())
}

// isNewOffInstant reports whether the copy of a member was never in sync, unlike that of its group. promotion.md says that
// such a member "goes on from its newest state, however old that is". To leave it behind would lose more.
func (o *oracle) isNewOffInstant(member *tarnv1.Share) bool {
	group := o.shareWith(o.groupOf(member.GetId()))
	isNew := !o.instants.wasInSync[o.ownerOf(member).GetId()] && o.instants.wasInSync[o.ownerOf(group).GetId()]
	return isNew && slices.Contains(group.GetFencing().GetLoss().GetMembersOffInstant(), member.GetName())
}

// checkShape demands that the changes which a person made to a tree after its first lost write are lost, too.
func (o *oracle) checkShape(former, m mount, instant time.Time) {
	later := func(r rename) bool { return r.share == m.share && r.at.After(instant) }
	if i := slices.IndexFunc(o.instants.renames, later); i >= 0 && m.dataset != o.instants.renames[i].from && m.dataset == former.dataset {
		o.w.broken(oneInstant, "%s serves %s as of %s under a later name", m.machine.name, m.dataset, o.clock(instant))
	}
	for id, l := range o.ledgers {
		wasCopied := o.history.has(func(h *holding) bool {
			return h.in.share == id && h.in.machine == m.machine && h.guid != 0 && h.creation.Before(instant)
		})
		if l.destroyed.After(instant) && wasCopied && o.shareWith(id) == nil {
			o.w.broken(oneInstant, "%s serves a group as of %s, without the member %s that it had then", m.machine.name, o.clock(instant), l.writer.dataset)
		}
	}
}
