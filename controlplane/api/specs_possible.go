package api

import (
	"fmt"

	"tarn/controlplane/gate"
	"tarn/controlplane/schedule"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// fixedSpecs are those that a share has from its creation on, with the reason and what to
// do in place of a change.
func fixedSpecs() map[string]string {
	return map[string]string{
		extraspec.EncryptionKey: "is decided when the dataset is made; make a new share of a type that has it so, and copy the files",
		extraspec.ServersKey:    "is decided when the share is made; make a new share of a type that has it so, and copy the files",
	}
}

// keepFixed leaves what cannot change as it is when a share follows its type, and says so.
func (p *specsPlan) keepFixed(old, next map[string]string) {
	for key, why := range fixedSpecs() {
		if extraspec.Truth(old[key]) == extraspec.Truth(next[key]) {
			continue
		}
		p.report.Unmet = append(p.report.Unmet, &tarnv1.UnmetPromise{Reason: key + " " + why})
		if value, has := old[key]; has {
			next[key] = value
		} else {
			delete(next, key)
		}
	}
}

// possible is the share with its new promise, or why it cannot have that.
func (p *specsPlan) possible(v *raftfsm.View, share *tarnv1.Share, specs map[string]string, own []string) (*tarnv1.Share, error) {
	for key, why := range fixedSpecs() {
		if extraspec.Truth(share.GetExtraSpecs()[key]) != extraspec.Truth(specs[key]) {
			return nil, gate.Refused("extra_specs."+key, "%s", why)
		}
	}
	if _, err := promise(p.verb.GetPromise(), specs, own); err != nil {
		return nil, err
	}
	next, no := v.PlanShareSpecs(p.verb)
	if no != nil {
		return nil, no
	}
	if next.GetReplicationType() == share.GetReplicationType() {
		return next, nil
	}
	// A pool from which nothing can be replicated, or not in this way.
	for _, r := range v.ReplicasOfShare(share.GetId()) {
		if reason := unmetBy(v, share, r, &schedule.Request{ReplicationType: next.GetReplicationType()}); reason != "" {
			return nil, gate.Refused("extra_specs.replication_type", "replica %s: %s", r.GetId(), reason)
		}
	}
	return next, nil
}

// unmetPromises lists what the extra specs of s promise and its replicas do not keep.
func unmetPromises(v *raftfsm.View, s *tarnv1.Share) (out []*tarnv1.UnmetPromise) {
	specs, err := extraspec.Parse(s.GetExtraSpecs())
	if err != nil {
		return nil
	}
	switch size := s.GetSizeGib(); {
	case specs.MinShareSizeGiB > size:
		out = append(out, &tarnv1.UnmetPromise{Reason: fmt.Sprintf("it has %d GiB, less than the smallest size of %d GiB: extend it", size, specs.MinShareSizeGiB)})
	case specs.MaxShareSizeGiB > 0 && specs.MaxShareSizeGiB < size:
		out = append(out, &tarnv1.UnmetPromise{Reason: fmt.Sprintf("it has %d GiB, more than the largest size of %d GiB: it stays, and cannot be extended", size, specs.MaxShareSizeGiB)})
	}
	for _, r := range v.ReplicasOfShare(s.GetId()) {
		wanted := &schedule.Request{ShareProto: s.GetShareProto(), ExtraSpecs: s.GetExtraSpecs(), ReplicationType: s.GetReplicationType()}
		if reason := unmetBy(v, s, r, wanted); reason != "" {
			out = append(out, &tarnv1.UnmetPromise{ReplicaId: r.GetId(), AvailabilityZone: r.GetAvailabilityZone(), Reason: reason})
		}
	}
	return out
}

// unmetBy asks the pool of a replica for what is wanted of it.
func unmetBy(v *raftfsm.View, share *tarnv1.Share, r *tarnv1.Replica, wanted *schedule.Request) string {
	host, _ := v.Host(r.GetHostId())
	for _, pool := range host.GetPools() {
		if pool.GetName() != r.GetPool() {
			continue
		}
		if r.GetId() != share.GetFencing().GetOwnerReplicaId() {
			wanted.Active = &schedule.PoolRef{} // share_backend_name is for the first one
		}
		return wanted.Unmet(host, pool)
	}
	return ""
}
