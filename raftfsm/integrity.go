package raftfsm

import (
	"cmp"
	"slices"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// The state keeps the results of scrubs and the ends of hosts' certificates. Both change seldom, and are needed while the
// disk or the host is away.

// PoolIntegrity returns the entry of a host for the pool with a GUID, or else for the last one with a name. It may be nil.
func PoolIntegrity(h *tarnv1.Host, pool, guid string) *tarnv1.PoolIntegrity {
	for _, i := range slices.Backward(h.GetIntegrity()) {
		if i.GetPool() == pool && (guid == "" || i.GetGuid() == guid) {
			return i
		}
	}
	return nil
}

// IntegrityOf returns the entry for a replica's pool, or nil.
func (s *state) IntegrityOf(r *tarnv1.Replica) *tarnv1.PoolIntegrity {
	h, _ := s.Host(r.GetHostId())
	return PoolIntegrity(h, r.GetPool(), r.GetOffsite().GetPoolGuid())
}

// Suspect reports whether a replica's pool has a data error that may be in it.
func (s *state) Suspect(r *tarnv1.Replica) bool {
	return s.IntegrityOf(r).GetDataErrors() == tarnv1.DataErrors_DATA_ERRORS_UNNAMED
}

// maxIntegrity limits Host.integrity, which also has the pools of former times.
const maxIntegrity = 256

// noteUpkeep copies the facts of a transition into next, the changed record of its host.
func noteUpkeep(next *tarnv1.Host, t *raftv1.HostTransition) {
	next.CertificateEndsAt = cmp.Or(t.GetCertificateEndsAt(), next.GetCertificateEndsAt())
	for _, said := range t.GetIntegrity() {
		all := append(slices.DeleteFunc(next.Integrity, func(i *tarnv1.PoolIntegrity) bool {
			return i.GetPool() == said.GetPool() && i.GetGuid() == said.GetGuid()
		}), said)
		next.Integrity = all[max(0, len(all)-maxIntegrity):]
	}
}
