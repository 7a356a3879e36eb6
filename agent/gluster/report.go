package gluster

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/export"
	tarnv1 "tarn/proto/tarn/v1"
)

// tolerance is how long a fault may last before it is reported as an error.
const tolerance = 5 * time.Second

// failure is the last error of a part that has not recovered yet.
type failure struct {
	err   error
	since time.Time
}

// permanentError is a fault that only an operator can repair.
type permanentError struct {
	error
	code tarnv1.ReplicaErrorCode
}

// setFailure records the error of a part; nil means that the part works.
func (r *replica) setFailure(p part, err error) {
	var old failure
	r.locked(func() {
		old = r.failures[p]
		if r.failures[p].err = err; old.err == nil {
			r.failures[p].since = time.Now()
		}
	})
	if err != nil && (old.err == nil || old.err.Error() != err.Error()) {
		r.log.Warn("a part of a writable replica has failed; this is tried again", "part", p.String(), "err", err)
	}
}

func (r *replica) report() *tarnv1.ReplicaReport {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := &tarnv1.ReplicaReport{
		ReplicaId: r.id, ShareId: r.share, Ready: r.ready, Writable: r.writable(), Exports: r.locations(),
		AppliedAccessRevision: r.want.GetExports().GetRevision(), RuleErrors: r.refused, AppliedRootRevision: r.rooted,
		Mirror: &tarnv1.MirrorReport{
			Revision: r.audited.GetRevision(), BrickRunning: r.reached(r.slot), HasQuorum: r.hasQuorum(), Barrier: r.barrier, Full: r.full,
			Clients: r.visitors, OutvotedFiles: r.outvoted,
		},
	}
	for _, h := range r.heads() { // a head that does not run admits no client, and starts with the newest rules
		out.AppliedAccessRevision = min(out.AppliedAccessRevision, h.rules.GetRevision())
	}
	for _, b := range r.backlogs {
		out.Mirror.Backlogs = append(out.Mirror.Backlogs, &tarnv1.Backlog{ReplicaId: b.replica, Files: b.files, Age: durationpb.New(max(0, time.Since(b.since)))})
	}
	if out.Writable || !r.shouldServe() {
		r.lastServed = time.Now()
	}
	out.Error = r.fault()
	return proto.CloneOf(out)
}

func (r *replica) writable() bool {
	own := r.clients[partOwn]
	return r.mayServe() && own != nil && own.serving && r.usable(own.connected) >= own.quorum &&
		(r.want.GetExports().GetService() == nil || r.addressUp && r.leased())
}

func (r *replica) leased() bool { return r.leaseEnd > r.config.Clock() }

// locations returns the export locations, with the service address first.
func (r *replica) locations() (all []*tarnv1.ReportedExport) {
	if r.state(r.slot) != complete {
		return nil
	}
	service := r.want.GetExports().GetService()
	if prefix, err := netip.ParsePrefix(service.GetAddress()); err == nil {
		all = append(all, export.Volume{Host: prefix.Addr().String(), Path: service.GetPath()}.Location())
	}
	if r.port != 0 {
		own := r.ownVolume().Location()
		own.Preferred = len(all) == 0
		all = append(all, own)
	}
	return all
}

// fault returns the most basic fault that is permanent or has lasted for longer than tolerance.
func (r *replica) fault() *tarnv1.ReplicaError {
	if f := r.failures[partBrick]; f.err != nil {
		if permanent, ok := errors.AsType[permanentError](f.err); ok {
			return &tarnv1.ReplicaError{Code: permanent.code, Message: permanent.Error(), Since: timestamppb.New(f.since)}
		}
	}
	retrying := func(code tarnv1.ReplicaErrorCode, since time.Time, message string) *tarnv1.ReplicaError {
		return &tarnv1.ReplicaError{Code: code, Message: message, Since: timestamppb.New(since), Retrying: true}
	}
	failed := part(slices.IndexFunc(r.failures[:], func(f failure) bool { return f.err != nil && time.Since(f.since) > tolerance }))
	idle := time.Since(r.lastServed) > tolerance
	switch differs := r.pairOf(r.reached).differs; {
	case idle && failed != partBrick && differs != nil:
		return retrying(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE, r.lastServed, fmt.Sprintf(
			"clients wait, since only two replicas are reached, and %v: `tarn host list` shows the missing host; start or replace it", differs))
	case idle && failed != partBrick && !r.hasQuorum():
		return retrying(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE, r.lastServed, fmt.Sprintf(
			"the replica reaches %d of the %d bricks that it needs to serve clients: check the other hosts with `tarn host list`", r.usable(r.reached), r.quorum()))
	case failed == partPort || failed == partOwn || failed == partService:
		return retrying(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED, r.failures[failed].since, r.failures[failed].err.Error())
	case failed >= 0:
		return retrying(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_INTERNAL, r.failures[failed].since, r.failures[failed].err.Error())
	case idle && r.want.GetExports().GetService() != nil && !r.leased():
		return retrying(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED, r.lastServed,
			"the service address is down, because its host has no lease: check the control plane with `tarn doctor`")
	}
	return nil
}
