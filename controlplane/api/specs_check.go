package api

import (
	"fmt"

	"tarn/controlplane/gate"
	"tarn/controlplane/schedule"
	"tarn/controlplane/workflow"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// fixedSpecs returns the extra specs that cannot change after a share's creation, each with a text
// that gives the reason and the alternative.
func fixedSpecs() map[string]string {
	return map[string]string{
		extraspec.EncryptionKey:     "is decided when the dataset is made; make a new share of a type that has it so, and copy the files",
		extraspec.PoolEncryptionKey: "is decided when the share is made; make a new share of a type that has it so, and copy the files",
		extraspec.BackupKey:         "is decided when the dataset is adopted; unmanage the copies and the share, and repeat `tarn replicate`",
		extraspec.ServersKey:        "is decided when the share is made; make a new share of a type that has it so, and copy the files",
	}
}

// keepFixed restores the old values of fixedSpecs in next when a share follows its type, and reports
// each as unmet.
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

// preview returns the share as it would be with the new specs, or the reason why it cannot have them.
func (p *specsPlan) preview(v *raftfsm.View, share *tarnv1.Share, specs map[string]string, own []string) (*tarnv1.Share, error) {
	for key, why := range fixedSpecs() {
		if extraspec.Truth(share.GetExtraSpecs()[key]) != extraspec.Truth(specs[key]) {
			return nil, gate.Refused(cause.NoPlace, "extra_specs."+key, "%s", why)
		}
	}
	// Otherwise the refusal would be of its history, which it would give up in vain.
	if specs[extraspec.ReplicationTypeKey] == "writable" && share.GetReplicationType() != tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE {
		return nil, gate.Refused(cause.Unsupported, "extra_specs."+extraspec.ReplicationTypeKey,
			"a share is writable on all its replicas from its creation on or never; make a new share and copy the files")
	}
	if _, err := applySpecs(p.verb.GetPromise(), specs, own); err != nil {
		return nil, err
	}
	if err := checkInstantStorage(v, share, specs); err != nil {
		return nil, err
	}
	next, no := v.PlanShareSpecs(p.verb)
	if no != nil {
		return nil, no
	}
	if next.GetReplicationType() == share.GetReplicationType() {
		return next, nil
	}
	// Every replica's pool must support the new replication type.
	for _, r := range v.ReplicasOfShare(share.GetId()) {
		if reason := unmetBy(v, share, r, &schedule.Request{ReplicationType: next.GetReplicationType()}); reason != "" {
			return nil, gate.Refused(cause.NoPlace, "extra_specs.replication_type", "replica %s: %s", r.GetId(), reason)
		}
	}
	return next, nil
}

// unmetPromises returns the extra specs of s that its size or its replicas' pools do not satisfy.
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
		if h, _ := v.Host(r.GetHostId()); specs.OneInstant && !h.GetOffsite() && workflow.SnapshotsOneByOne(h) {
			reason := "its ZFS snapshots the members one by one, so they are only nearly of one instant"
			out = append(out, &tarnv1.UnmetPromise{ReplicaId: r.GetId(), AvailabilityZone: r.GetAvailabilityZone(), Reason: reason})
		}
		wanted := &schedule.Request{ShareProto: s.GetShareProto(), ExtraSpecs: s.GetExtraSpecs(), ReplicationType: s.GetReplicationType()}
		if reason := unmetBy(v, s, r, wanted); reason != "" {
			out = append(out, &tarnv1.UnmetPromise{ReplicaId: r.GetId(), AvailabilityZone: r.GetAvailabilityZone(), Reason: reason})
		}
	}
	return out
}

// unmetBy returns why the pool of r does not satisfy wanted, or "" if it does.
func unmetBy(v *raftfsm.View, share *tarnv1.Share, r *tarnv1.Replica, wanted *schedule.Request) string {
	host, _ := v.Host(r.GetHostId())
	for _, pool := range host.GetPools() {
		if pool.GetName() != r.GetPool() || host.GetOffsite() {
			continue
		}
		if r.GetId() != share.GetFencing().GetOwnerReplicaId() {
			wanted.Active = &schedule.PoolRef{} // share_backend_name does not apply to secondaries
		}
		return wanted.Unmet(host, pool)
	}
	return ""
}
