package replicate

import (
	"cmp"
	"errors"

	"tarn/agent/inventory"
	"tarn/agent/stream"
	"tarn/zfs"
)

// noteDamage updates the facts on which a mend depends.
func (w *Worker) noteDamage() {
	if w.s.damage = nil; w.cfg.Damage != nil {
		if found := w.cfg.Damage(w.l.dataset()); !errors.Is(found, w.s.asideDamage) {
			w.s.damage = found
		}
	}
	if w.s.f.ds != nil && w.s.f.ds.GUID == w.s.proof.of && w.s.f.received.Lasting() {
		w.s.damage = cmp.Or(w.s.damage, w.s.proof.damage)
	}
	f := w.failures[doPull]
	w.s.sourceAway = w.s.damage == nil && f != nil && (errors.Is(f.err, stream.ErrUnreachable) || errors.Is(f.err, stream.ErrStalled) || errors.Is(f.err, zfs.ErrStreamTruncated))
}

// mustBeMended reports whether an operator has ordered a new copy in place of the dataset.
func (s *state) mustBeMended() bool {
	return s.a.GetDamagedGuid() != 0 && s.following() && s.f.ds.GUID == zfs.GUID(s.a.GetDamagedGuid()) && s.f.marks.Role == inventory.RoleReplica
}
