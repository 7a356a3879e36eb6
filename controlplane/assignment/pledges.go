package assignment

import (
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// addTerms adds to a grant how its right may go on without the leader.
func addTerms(view *raftfsm.View, share *tarnv1.Share, grant *tarnv1.LeaseShare) {
	pledged := view.Pledged(share)
	p := pledged.GetFencing().GetPledging()
	if p.GetVersion() == "" {
		return
	}
	own, _ := view.Replica(grant.GetReplicaId())
	owner, _ := view.Replica(pledged.GetFencing().GetOwnerReplicaId())
	if own.GetHostId() != owner.GetHostId() {
		return // a member that its group has left behind
	}
	grant.Terms = &tarnv1.PledgeTerms{Version: p.GetVersion(), ReplicaId: owner.GetId()}
	if raftfsm.Alone(pledged) {
		grant.Standing, grant.Terms.AfterBoot = true, pledged.GetServiceAddress() == nil
	}
	for _, id := range p.GetReplicaIds() {
		if r, _ := view.Replica(id); id != owner.GetId() {
			grant.Terms.Copies = append(grant.Terms.Copies, &tarnv1.Source{ReplicaId: id, HostId: r.GetHostId()})
		}
	}
}

// pledgeOrder returns Assignment.pledge.
func (f *facts) pledgeOrder(r *tarnv1.Replica) *tarnv1.PledgeOrder {
	fencing := f.share.GetFencing()
	if fencing.GetPledging() == nil || raftfsm.MayBeAway(r) {
		return nil
	}
	owner, _ := f.view.Replica(fencing.GetOwnerReplicaId())
	host, _ := f.host(owner.GetHostId())
	return &tarnv1.PledgeOrder{Version: fencing.GetPledging().GetVersion(), Wait: fencing.GetPledging().GetWait(), OwnerMachine: host.GetMachine()}
}
