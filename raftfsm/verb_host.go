package raftfsm

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// registerHost stores an agent's description of its host. Fields that operators control keep their
// values.
func (tx *txn) registerHost(c *raftv1.RegisterHost) (*tarnv1.Host, *Error) {
	next := c.GetHost()
	if err := checkHost(next); err != nil {
		return nil, err
	}
	if other, taken := tx.s.HostByName(next.GetName()); taken && other.GetId() != next.GetId() {
		advice := ""
		if tx.s.minVersion >= Version8 { // see refusalHash
			advice = ", or run `tarn host remove " + other.GetName() + "` if that one is lost for good"
		}
		return nil, refuse(AlreadyExists, "name", "host %s is named %q; give this one another name%s", other.GetId(), next.GetName(), advice)
	}
	old, exists := tx.s.Host(next.GetId())
	next.AdminState, next.DisabledReason = tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED, ""
	next.CreatedAt, next.UpdatedAt = tx.now, nil
	next.State, next.Purges, next.DrainTarget = tarnv1.HostState_HOST_STATE_UP, nil, nil
	if tx.s.minVersion >= Version11 {
		next.Evacuated, next.DrainMoves = old.GetEvacuated(), nil
		next.CertificateEndsAt, next.Integrity = old.GetCertificateEndsAt(), old.GetIntegrity()
	}
	if tx.s.minVersion >= Version12 {
		next.EvacuationEnds = old.GetEvacuationEnds()
	}
	clearHostOutput(next)
	if !exists {
		tx.putHost(next)
		return next, nil
	}
	if err := tx.checkHostChange(old, next); err != nil {
		return nil, err
	}
	next.AdminState, next.DisabledReason = old.GetAdminState(), old.GetDisabledReason()
	next.CreatedAt, next.UpdatedAt, next.Revision = old.GetCreatedAt(), old.GetUpdatedAt(), old.GetRevision()
	next.Purges, next.DrainEndsAddresses, next.DrainTarget = old.GetPurges(), old.GetDrainEndsAddresses(), old.GetDrainTarget()
	tx.renamePools(next)
	tx.notePools(next)
	tx.keepUsedPools(old, next)
	return tx.saveHost(old, next), nil
}

func (tx *txn) saveHost(old, next *tarnv1.Host) *tarnv1.Host {
	// The operator has given up a host that was down. That does not cover its next outage.
	if t := next.GetDrainTarget(); t.GetForce() && next.GetState() != tarnv1.HostState_HOST_STATE_DOWN {
		next.DrainTarget = &tarnv1.DrainTarget{HostId: t.GetHostId(), Pool: t.GetPool()}
	}
	if proto.Equal(old, next) {
		return old
	}
	next.UpdatedAt = tx.now
	tx.putHost(next)
	return next
}

func clearHostOutput(h *tarnv1.Host) {
	h.LastReportAt, h.ReplicaCount, h.DrainBlockers, h.FenceClassNow, h.FenceTrouble = nil, 0, nil, 0, ""
	h.DrainObstacles = nil
	for _, p := range h.GetPools() {
		p.ProvisionedCapacityGib, p.AllocatedCapacityGib, p.FullName = 0, 0, ""
	}
}

func checkHost(h *tarnv1.Host) *Error {
	for _, f := range []struct{ field, value string }{
		{"id", h.GetId()}, {"name", h.GetName()}, {"backend", h.GetBackend()}, {"availability_zone", h.GetAvailabilityZone()},
	} {
		if f.value == "" || len(f.value) > maxName || strings.ContainsAny(f.value, "@#") {
			return refuse(InvalidArgument, f.field, "must have 1 to %d bytes without @ and #", maxName)
		}
	}
	seen := map[string]bool{}
	for _, p := range h.GetPools() {
		if p.GetName() == "" || strings.ContainsAny(p.GetName(), "@#") || seen[p.GetName()] {
			return refuse(InvalidArgument, "pools", "pool name %q must be unique on the host, not empty, without @ and #", p.GetName())
		}
		seen[p.GetName()] = true
	}
	return nil
}

// checkHostChange refuses a new name, backend, zone or replication domain that would contradict the
// records of the host's replicas.
func (tx *txn) checkHostChange(old, next *tarnv1.Host) *Error {
	if old.GetOffsite() != next.GetOffsite() {
		return refuseFor(cause.Unsupported, "offsite", "a host cannot become off-site, or cease to be; let it join as a new host")
	}
	r, used := first(tx.s.ReplicasOnHost(old.GetId()))
	if !used {
		return nil
	}
	for _, f := range []struct{ field, was, is string }{
		{"name", old.GetName(), next.GetName()}, {"backend", old.GetBackend(), next.GetBackend()},
		{"availability_zone", old.GetAvailabilityZone(), next.GetAvailabilityZone()},
	} {
		if f.was != f.is {
			return refuseFor(cause.HasReplicas, f.field, "cannot change from %q to %q while the host holds replicas, %s for one; drain the host first",
				f.was, f.is, r.GetId())
		}
	}
	if err := tx.checkZones(old, next); err != nil {
		return err
	}
	return tx.checkDomains(old, next)
}

// zoneOf returns the availability zone of a pool: its own, or else its host's.
func (tx *txn) zoneOf(h *tarnv1.Host, pool string) string {
	if p, _ := poolOf(h, pool); p.GetAvailabilityZone() != "" && tx.s.minVersion >= Version7 {
		return p.GetAvailabilityZone()
	}
	return h.GetAvailabilityZone()
}

// checkZones refuses to move a pool with replicas to another zone, because their records name the
// zone.
func (tx *txn) checkZones(old, next *tarnv1.Host) *Error {
	for _, p := range next.GetPools() {
		if was, is := tx.zoneOf(old, p.GetName()), tx.zoneOf(next, p.GetName()); was != is && tx.poolUsed(old.GetId(), p.GetName()) {
			return refuseFor(cause.HasReplicas, "availability_zone", "pool %s cannot move from zone %q to %q while it holds replicas; drain the host first", p.GetName(), was, is)
		}
	}
	return nil
}

func (tx *txn) checkDomains(old, next *tarnv1.Host) *Error {
	for r := range tx.s.ReplicasOnHost(old.GetId()) {
		was, _ := poolOf(old, r.GetPool())
		is, present := poolOf(next, r.GetPool())
		if !present || was.GetReplicationDomain() == is.GetReplicationDomain() || tx.s.countReplicas(r.GetShareId()) < 2 {
			continue
		}
		return refuseFor(cause.HasReplicas, "replication_domain", "pool %s cannot leave domain %q while share %s has replicas in it",
			r.GetPool(), was.GetReplicationDomain(), r.GetShareId())
	}
	return nil
}

// PoolMissing is the health of a pool that holds replicas, and that its host's configuration no longer has.
const PoolMissing = "MISSING"

func (tx *txn) keepUsedPools(old, next *tarnv1.Host) {
	for _, p := range old.GetPools() {
		if _, still := poolOf(next, p.GetName()); still || !tx.poolUsed(old.GetId(), p.GetName()) {
			continue
		}
		gone := proto.CloneOf(p)
		gone.Health, gone.FreeCapacityGib = PoolMissing, 0
		next.Pools = append(next.Pools, gone)
	}
}

// renamePools moves the replicas of each pool that the host has under a new name now.
func (tx *txn) renamePools(h *tarnv1.Host) {
	for _, p := range h.GetPools() {
		former := p.GetFormerName()
		if _, still := poolOf(h, former); still || tx.s.minVersion < Version9 || !tx.poolUsed(h.GetId(), former) {
			continue
		}
		for _, r := range slices.Collect(tx.s.ReplicasOnHost(h.GetId())) {
			next := tx.changeReplica(r)
			next.Pool, next.Host = p.GetName(), fullName(h, p.GetName())
			if share, _ := tx.s.Share(r.GetShareId()); r.GetPool() != former || tx.s.Beside(share, next) != nil {
				continue
			}
			for _, name := range []*string{&next.Dataset, &next.Container, &next.ManagedFrom, &next.WantedDataset} {
				if *name != "" {
					*name = p.GetName() + strings.TrimPrefix(*name, former)
				}
			}
			tx.countReplica(r, -1)
			tx.putReplica(next)
			tx.countReplica(next, 1)
		}
	}
}

func (tx *txn) poolUsed(host, pool string) bool {
	_, used := tx.s.pools.get(&poolRow{host: host, pool: pool})
	return used
}

func (tx *txn) setHostAdminState(c *raftv1.SetHostAdminState) (*tarnv1.Host, *Error) {
	old, ok := tx.s.Host(c.GetId())
	if !ok {
		return nil, missing("id", "host", c.GetId())
	}
	if adminStateWord(c.GetAdminState()) == "unspecified" {
		return nil, refuse(InvalidArgument, "admin_state", "must be one of enabled, disabled, draining")
	}
	if err := CheckDrain(old); err != nil && c.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING {
		return nil, err
	}
	next := proto.CloneOf(old)
	next.AdminState, next.DisabledReason, next.DrainEndsAddresses = c.GetAdminState(), c.GetReason(), c.GetEndAddresses()
	next.DrainTarget = c.GetTarget()
	if c.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED {
		next.Evacuated, next.EvacuationEnds = false, false
	}
	return tx.saveHost(old, next), nil
}

// CheckDrain returns why a host cannot be drained, or nil.
func CheckDrain(h *tarnv1.Host) *Error {
	if h.GetOffsite() {
		return refuseFor(cause.Unsupported, "admin_state", "an off-site host is not drained; create its replicas elsewhere, and delete these")
	}
	return nil
}

func (tx *txn) removeHost(c *raftv1.RemoveHost) *Error {
	h, ok := tx.s.Host(c.GetId())
	if !ok {
		return missing("id", "host", c.GetId())
	}
	if r, used := first(tx.s.ReplicasOnHost(h.GetId())); used {
		return refuseFor(cause.HasReplicas, "id", "host %s holds replicas, %s for one; drain it first", h.GetName(), r.GetId())
	}
	if !c.GetAttested() {
		if err := tx.checkNoAddressOn(h); err != nil {
			return err
		}
	}
	for _, o := range slices.Collect(tx.s.RemovalsOn(h.GetId())) {
		tx.dropRemoval(o)
	}
	mutable(tx.own, &tx.s.hosts).remove(h)
	tx.touchHost(h.GetId(), "")
	tx.note(KindHost, h.GetId(), "", "")
	return nil
}

// putJoinToken stores a token and deletes the expired ones.
func (tx *txn) putJoinToken(c *raftv1.PutJoinToken) (*raftv1.JoinToken, *Error) {
	t := c.GetToken()
	switch {
	case t.GetHash() == "":
		return nil, refuse(InvalidArgument, "hash", "must be set")
	case t.GetRole() == "":
		return nil, refuse(InvalidArgument, "role", "must be set")
	case t.GetUsedBy() != "":
		return nil, refuse(InvalidArgument, "used_by", "is set by the use of the token")
	}
	if old, exists := tx.s.JoinToken(t.GetHash()); exists {
		if !proto.Equal(old, t) {
			return nil, refuse(AlreadyExists, "hash", "the token exists")
		}
		return old, nil
	}
	for _, old := range slices.Collect(tx.s.tokens.all()) {
		if tx.expired(old) {
			mutable(tx.own, &tx.s.tokens).remove(old)
		}
	}
	tx.putToken(t)
	return t, nil
}

func (tx *txn) expired(t *raftv1.JoinToken) bool {
	return t.GetExpiresAt() != nil && compareTime(t.GetExpiresAt(), tx.now) <= 0
}

// useJoinToken spends a token on one key of one node. The same node may repeat the request with the
// same key, since the response may have been lost. A thief of the token would have another key.
func (tx *txn) useJoinToken(c *raftv1.UseJoinToken) (*raftv1.JoinToken, *Error) {
	t, ok := tx.s.JoinToken(c.GetHash())
	switch {
	case !ok:
		return nil, refuse(NotFound, "hash", "the join token does not exist")
	case c.GetNodeId() == "":
		return nil, refuse(InvalidArgument, "node_id", "must be set")
	case tx.expired(t):
		return nil, refuseFor(cause.Ended, "hash", "the join token has expired; make a new one")
	case t.GetUsedBy() == c.GetNodeId() && t.GetUsedKey() == c.GetKeyHash():
		return t, nil
	case t.GetUsedBy() != "":
		return nil, refuseFor(cause.Ended, "hash", "the join token was used by node %s; make a new one", t.GetUsedBy())
	}
	next := proto.CloneOf(t)
	next.UsedBy, next.UsedKey = c.GetNodeId(), c.GetKeyHash()
	tx.putToken(next)
	return next, nil
}

// revokeJoinToken deletes an unused token. A used token has already produced a certificate, which has
// to be revoked by its holder's id instead.
func (tx *txn) revokeJoinToken(c *raftv1.RevokeJoinToken) *Error {
	t, ok := tx.s.JoinToken(c.GetHash())
	switch {
	case !ok:
		return missing("id", "join token", c.GetId())
	case t.GetUsedBy() != "":
		return refuseFor(cause.Ended, "id", "the join token was used by %s; revoke that identity", t.GetUsedBy())
	}
	mutable(tx.own, &tx.s.tokens).remove(t)
	return nil
}
