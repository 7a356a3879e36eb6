package api

import (
	"errors"
	"time"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gate"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// admitMachine refuses a registration from another machine than the host's last one, until that one
// has sent no report and cannot have held a lease for lease.wait. A clone has the same disk, identity
// and certificate, and both would write to their own copy. A clone cannot be told from the original,
// or from the original after a reboot, so the first machine keeps the identity while it is alive. The
// caller must call taken with the result of the registration.
//
// An agent on the same machine and in the same boot is the successor of the previous agent, and its
// dead-man succeeds the old one. An agent that does not identify its machine is assumed to be such a
// successor.
func (s *agentService) admitMachine(h *tarnv1.Host) (taken func(error), err error) {
	v := s.State.View()
	stored, ok := v.Host(h.GetId())
	if !ok || stored.GetMachine() == "" || h.GetMachine() == "" || stored.GetMachine() == h.GetMachine() {
		return func(err error) {
			if err == nil {
				s.Leases.Registered(h.GetId(), h.GetSessionId(), true)
			}
		}, nil
	}
	now, wait := time.Now(), s.Policy.Wait(v)
	seen, heard := s.Soft.Host(h.GetId())
	silence := wait
	if seen.KeepsCrashing() { // a failover may begin after wait, and needs a moment in which the host is still out
		silence += s.Soft.TTL()
	}
	heard = heard && seen.SessionID == stored.GetSessionId() && now.Sub(seen.At) < silence || s.holdsPledges(v, h.GetId(), now)
	settle, ok := s.Leases.Pass(h.GetId(), h.GetSessionId(), wait, now)
	if ok && !heard {
		s.Logger.Warn("a host's identity passes to another machine, or this one has been rebooted", "host", h.GetName(), "session", h.GetSessionId())
		return func(err error) { settle(err == nil, !errors.Is(err, consensus.ErrUnknownOutcome)) }, nil
	}
	if ok {
		settle(false, true)
	}
	s.Logger.Warn("two machines claim one host's identity, or one was rebooted a moment ago", "host", h.GetName(), "refused_session", h.GetSessionId())
	return nil, gate.Refused(cause.Busy, "host.machine",
		"another machine is registered as host %s, and may have been at work less than %s ago. After a reboot this passes by itself; a clone needs an identity of its own, and `tarn doctor` there names the steps",
		stored.GetName(), silence)
}

// holdsPledges reports whether a copy has pledged to a host, and the pledge has not ended.
func (s *agentService) holdsPledges(v *raftfsm.View, hostID string, now time.Time) bool {
	for r := range v.ReplicasOnHost(hostID) {
		if share, _ := v.Share(r.GetShareId()); share.GetFencing().GetOwnerReplicaId() == r.GetId() && anyPledge(v, s.Soft, share, now, (*tarnv1.PledgeReport).GetRuns) {
			return true
		}
	}
	return false
}
