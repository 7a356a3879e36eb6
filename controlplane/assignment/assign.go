package assignment

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Bounds of the snapshot cadence.
const (
	minCadence = time.Second
	maxCadence = 5 * time.Minute
)

// facts holds the input from which the assignments of one share's replicas are computed.
type facts struct {
	view  *raftfsm.View
	share *tarnv1.Share
	// group is the share of a member's group, and nil for other shares.
	group    *tarnv1.Share
	replicas []*tarnv1.Replica
	// snapshots of the share, oldest first.
	snapshots []*tarnv1.Snapshot
	rules     []*tarnv1.AccessRule
	own       *tarnv1.OwnSettings
	// guests are replicas of other shares that are being made from a snapshot of this one.
	guests []*tarnv1.Replica
	clone  *tarnv1.CloneSource
	// pool or network is the source of the share's addresses; both may be nil.
	pool    *tarnv1.AddressPool
	network *tarnv1.ShareNetwork
	host    func(id string) (*tarnv1.Host, bool)
	// instance returns a replica's instance of a snapshot, or nil.
	instance func(replicaID, snapshotID string) *tarnv1.SnapshotInstance
}

// RPO returns how far the copies of a share may be behind.
func RPO(share *tarnv1.Share) time.Duration {
	if d := share.GetRpo().AsDuration(); d > 0 {
		return d
	}
	return extraspec.DefaultRPO
}

// ReplicaRPO returns how far one copy of a share may be behind.
func ReplicaRPO(share *tarnv1.Share, r *tarnv1.Replica) time.Duration {
	return cmp.Or(r.GetOffsite().GetRpo().AsDuration(), RPO(share))
}

// Cadence returns the time between two snapshots of a share that is written: a quarter of its
// RPO, but 1 s at the least and 5 min at the most. It is 1 s while a promotion is prepared.
func Cadence(share *tarnv1.Share) time.Duration {
	if p := share.GetFencing().GetPreparing(); p != nil && !p.GetCancelled() {
		return minCadence
	}
	return min(max(RPO(share)/4, minCadence), maxCadence)
}

// role returns a replica's role. It is the only function that assigns ROLE_ACTIVE.
func role(share *tarnv1.Share, r *tarnv1.Replica) tarnv1.Role {
	f := share.GetFencing()
	owner := f.GetOwnerReplicaId() == r.GetId()
	switch {
	case raftfsm.SlotOf(share, r.GetId()) != nil:
		return tarnv1.Role_ROLE_ACTIVE
	case r.GetStatus() == tarnv1.Status_STATUS_DELETING, r.GetStatus() == tarnv1.Status_STATUS_ERROR_DELETING:
		return tarnv1.Role_ROLE_DELETING
	case raftfsm.Unmanaging(r.GetStatus()):
		return tarnv1.Role_ROLE_RELEASING
	case raftfsm.Recovering(share):
		return tarnv1.Role_ROLE_SECONDARY
	case f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_ACTIVE && owner:
		return tarnv1.Role_ROLE_ACTIVE
	case f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_ACTIVE:
		return tarnv1.Role_ROLE_SECONDARY
	case f.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_FENCING || owner || isForcedTarget(f, r):
		return tarnv1.Role_ROLE_FENCED
	}
	return tarnv1.Role_ROLE_SECONDARY
}

// isForcedTarget reports that r is the target of a forced promotion.
func isForcedTarget(f *tarnv1.Fencing, r *tarnv1.Replica) bool {
	return f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING &&
		f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_FORCED && f.GetTargetReplicaId() == r.GetId()
}

func (f *facts) assignment(r *tarnv1.Replica) *tarnv1.Assignment {
	fencing := f.share.GetFencing()
	a := &tarnv1.Assignment{
		ReplicaId: r.GetId(), ShareId: r.GetShareId(), ShareName: f.share.GetName(), Pool: r.GetPool(),
		Role: role(f.share, r), Epoch: fencing.GetEpoch(), SizeGib: wantedSize(f.share, r),
		Rpo: durationpb.New(RPO(f.share)), Cadence: durationpb.New(Cadence(f.share)),
		Options:          &tarnv1.ReplicationOptions{RateLimit: extraspec.RateLimit(f.share.GetExtraSpecs())},
		Lineage:          fencing.GetLineage(),
		ResyncGeneration: r.GetResyncGeneration(),
		ProtectedGuids:   f.protectedGUIDs(),
		ReplicationType:  f.share.GetReplicationType(),
		Established:      r.GetLaunchedAt() != nil,
		Encrypted:        extraspec.Encrypted(f.share.GetExtraSpecs()),
		PoolKey:          extraspec.PoolEncryption(f.share.GetExtraSpecs()),
		Keep:             f.keep(r),
		Recovering:       f.recoversAll(r),
		KeepsEarlier:     r.GetKeepsEarlier(),
		ManagedFrom:      r.GetManagedFrom(),
		NoQuota:          extraspec.NoQuota(f.share.GetExtraSpecs()),
		RemovalCheck:     r.GetRemovalCheck(),
		Pledge:           f.pledgeOrder(r),
		Pins:             r.GetPins(),
		StaysUnexported:  r.GetStaysUnexported(),
	}
	f.fillProof(a, r)
	f.fillSettings(a, r)
	a.KeyCopying = f.keyCopying(r)
	if raftfsm.IsSource(f.share, r) {
		a.Backup = tarnv1.BackupPart_BACKUP_PART_SOURCE
	} else if raftfsm.IsBackup(f.share) {
		a.Backup = tarnv1.BackupPart_BACKUP_PART_COPY
	} else {
		a.TargetName = targetName(f.share)
	}
	a.Reverting = f.share.GetResizeStatus() == tarnv1.Status_STATUS_REVERTING
	a.KeepsEarlierUntil = keepsEarlierUntil(r)
	if r.GetDataset() != "" {
		a.Dataset, a.Path = r.GetDataset(), f.share.GetPath()
	}
	if f.share.GetGroupId() != "" {
		f.fillGroup(a, r)
	}
	// A former owner that never followed its successor may have writes that no other replica has.
	a.KeepUnsent = a.Role == tarnv1.Role_ROLE_DELETING && fencing.GetOwnerReplicaId() != r.GetId()
	if raftfsm.Mirrored(f.share) {
		f.fillMirror(a, r)
	}
	if a.Role == tarnv1.Role_ROLE_DELETING || a.Role == tarnv1.Role_ROLE_RELEASING {
		if !raftfsm.Mirrored(f.share) {
			a.Exports = &tarnv1.Exports{Revision: f.share.GetAccessRevision()} // the host confirms it once the export is removed
		}
		return a
	}
	a.Snapshots, a.RemovedSnapshots = f.wantedSnapshots(r)
	a.Exports = f.exports(r, a.Role)
	f.fillPromotion(a, r)
	a.Peers = f.peers(r)
	if isBeingCloned(f.share, r) {
		a.CloneSource = f.clone
	}
	if revision := f.share.GetRootRevision(); revision != 0 && a.Role == tarnv1.Role_ROLE_ACTIVE && fencing.GetOwnerReplicaId() == r.GetId() {
		a.Root = extraspec.Root(f.share.GetExtraSpecs())
		a.Root.Revision = revision
	}
	if a.Role == tarnv1.Role_ROLE_SECONDARY {
		a.Source = f.source(cmp.Or(fencing.GetRecoveringFrom(), fencing.GetOwnerReplicaId()))
		a.VerifyOrderedAt = r.GetVerifyOrderedAt()
		if period := extraspec.VerifyPeriod(f.share.GetExtraSpecs()); period != 0 {
			a.VerifyPeriod = durationpb.New(period)
		}
	}
	if r.GetDamagedInEpoch() == fencing.GetEpoch() {
		a.DamagedGuid = r.GetDamagedGuid()
	}
	if raftfsm.MayBeAway(r) {
		f.fillOffsite(a, r)
	}
	return a
}

// keepsEarlierUntil returns the end of the last former policy that keeps the snapshots from before the adoption, or nil.
func keepsEarlierUntil(r *tarnv1.Replica) (until *timestamppb.Timestamp) {
	for _, former := range r.GetFormerKeeps() {
		if former.GetKeptEarlier() && former.GetUntil().AsTime().After(until.AsTime()) {
			until = former.GetUntil()
		}
	}
	return until
}

// fillGroup sets the fields of a group's share and of its members.
func (f *facts) fillGroup(a *tarnv1.Assignment, r *tarnv1.Replica) {
	a.GroupId, a.MemberName, a.Tree, a.NoQuota = f.share.GetGroupId(), f.share.GetMemberName(), f.share.GetTree(), true
	a.Container, a.WantedDataset, a.SetAside, a.Stays = r.GetContainer(), r.GetWantedDataset(), r.GetReplaced(), raftfsm.Stays(f.share)
	a.OneInstant = f.view.OneInstant(f.share) && !raftfsm.Recovering(f.share) && !raftfsm.IsOffsite(r)
	a.IdleInstants = a.GetOneInstant() && !f.view.NeedsWholeRounds(f.share)
	if !raftfsm.IsMember(f.share) {
		a.GroupReverting = f.view.GroupReverts(f.share)
		return
	}
	a.GroupReplicaId, a.Paused = f.view.Promotable(r), a.GetRole() == tarnv1.Role_ROLE_ACTIVE && f.view.Paused(f.share)
	if a.TargetName = ""; r.GetLaunchedAt() == nil && !isBeingCloned(f.share, r) {
		a.ManagedFrom = r.GetDataset() // another tool may have made a copy of that name
	}
}

// targetName returns the name of a share's systemd target. Outside of the default project it is the id,
// so that a tenant's share cannot start or stop the programs of another share by taking its name.
func targetName(s *tarnv1.Share) string {
	if s.GetProjectId() == "default" && s.GetName() != "" {
		return s.GetName()
	}
	return s.GetId()
}

// fillPromotion sets the fields that the owner and the target of a running promotion need.
func (f *facts) fillPromotion(a *tarnv1.Assignment, r *tarnv1.Replica) {
	fencing := f.share.GetFencing()
	if p := fencing.GetPreparing(); a.GetRole() == tarnv1.Role_ROLE_ACTIVE && !p.GetCancelled() {
		a.PreparingOpId = p.GetOpId()
	}
	if fencing.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_FENCING {
		return
	}
	switch r.GetId() {
	case fencing.GetOwnerReplicaId():
		a.OpId, a.ReusesHead = fencing.GetOpId(), true
	case fencing.GetTargetReplicaId():
		a.OpId = fencing.GetOpId()
		a.Seal = isForcedTarget(fencing, r)
		if !a.Seal {
			a.FinalGuid = fencing.GetFinalGuid()
		}
	}
}

// wantedSize returns the dataset's quota in GiB. A pending shrink applies to the active replica alone,
// because only its data show whether the new size fits.
func wantedSize(share *tarnv1.Share, r *tarnv1.Replica) int64 {
	pending := share.GetPendingSizeGib()
	switch {
	case pending == 0:
		return share.GetSizeGib()
	case share.GetResizeStatus() == tarnv1.Status_STATUS_EXTENDING:
		return pending
	case share.GetResizeStatus() == tarnv1.Status_STATUS_SHRINKING && share.GetFencing().GetOwnerReplicaId() == r.GetId():
		return pending
	}
	return share.GetSizeGib()
}

func (f *facts) wantedSnapshots(r *tarnv1.Replica) (keep, remove []*tarnv1.WantedSnapshot) {
	for _, s := range f.snapshots {
		if f.instance(r.GetId(), s.GetId()) == nil {
			continue
		}
		w := &tarnv1.WantedSnapshot{
			SnapshotId: s.GetId(), Guid: s.GetGuid(), ManagedFrom: s.GetManagedFrom(),
			Release: s.GetUnmanaging() || s.GetDeleting() && s.GetFromHistory(), GroupSnapshotId: s.GetGroupSnapshotId(), GroupSize: s.GetGroupSize(),
		}
		if s.GetDeleting() {
			remove = append(remove, w)
		} else {
			keep = append(keep, w)
		}
	}
	for _, s := range raftfsm.DeletionsToCatchUp(r) {
		remove = append(remove, &tarnv1.WantedSnapshot{SnapshotId: s.GetId(), ManagedFrom: s.GetFormerName(), Release: s.GetFormerName() != ""})
	}
	if raftfsm.Mirrored(f.share) {
		keep = f.ownSnapshots(r, keep)
	}
	return keep, remove
}

func (f *facts) exports(r *tarnv1.Replica, role tarnv1.Role) *tarnv1.Exports {
	e := &tarnv1.Exports{
		Revision: f.share.GetAccessRevision(), Fsid: r.GetId(), Squash: extraspec.Squash(f.share.GetExtraSpecs()), Member: f.group != nil,
	}
	e.ShareServer = f.shareServer(r)
	if role == tarnv1.Role_ROLE_ACTIVE && hasAddress(f.share, r) {
		e.Service = f.service(r)
	}
	if f.share.GetIsSoftDeleted() || f.share.GetTree().GetContainer() {
		return e
	}
	if extraspec.HasAnonymous(f.share.GetExtraSpecs()) {
		uid, gid := extraspec.Anonymous(f.share.GetExtraSpecs())
		e.Anonuid, e.Anongid = &uid, &gid
	}
	readOnly := false
	switch role {
	case tarnv1.Role_ROLE_ACTIVE:
		e.Fsid = Fsid(f.share)
	case tarnv1.Role_ROLE_SECONDARY:
		if f.share.GetReplicationType() != tarnv1.ReplicationType_REPLICATION_TYPE_READABLE {
			return e
		}
		readOnly = true
	default:
		return e
	}
	for _, rule := range f.rules {
		if rule.GetDenied() {
			continue
		}
		level := rule.GetAccessLevel()
		if readOnly {
			level = tarnv1.AccessLevel_ACCESS_LEVEL_RO
		}
		e.Rules = append(e.Rules, &tarnv1.ExportRule{AccessRuleId: rule.GetId(), AccessTo: rule.GetAccessTo(), AccessLevel: level})
	}
	return e
}

// Fsid returns the NFS file system id of a share's writable export. A planned promotion keeps the
// id, so that the file handles of clients stay valid. A failover that lost data changes it, so
// that clients notice. Secondaries are exported under their replicas' ids.
func Fsid(share *tarnv1.Share) string {
	epoch := share.GetFencing().GetFsidEpoch()
	if epoch == 0 {
		return share.GetId()
	}
	space, err := uuid.Parse(share.GetId())
	if err != nil {
		space = uuid.NewSHA1(uuid.NameSpaceOID, []byte(share.GetId()))
	}
	return uuid.NewSHA1(space, binary.BigEndian.AppendUint64(nil, epoch)).String()
}

// peers returns the replicas that may pull streams from r: the share's other replicas if r is the
// owner, and in any case the replicas being cloned from one of the share's snapshots.
func (f *facts) peers(r *tarnv1.Replica) []*tarnv1.Peer {
	pulling, owner := f.guests, f.share.GetFencing().GetOwnerReplicaId() == r.GetId() && !raftfsm.Mirrored(f.share)
	if owner {
		pulling = append(slices.Clone(f.replicas), f.guests...)
	}
	var peers []*tarnv1.Peer
	for _, p := range pulling {
		if p.GetId() != r.GetId() && p.GetStatus() != tarnv1.Status_STATUS_DELETING && !raftfsm.Unmanaging(p.GetStatus()) {
			peer := &tarnv1.Peer{ReplicaId: p.GetId(), HostId: p.GetHostId()}
			if owner && p.GetShareId() == r.GetShareId() {
				peer.ResyncGeneration, peer.Keep, peer.HeadGuid = p.GetResyncGeneration(), extraspec.Keep(f.share, p), p.GetHeadGuid()
				peer.Inherits, peer.NfsAddress = f.inherits(p), f.nfsAddress(p)
				peer.GetsKey = f.keyCopying(p) != tarnv1.KeyCopying_KEY_COPYING_UNSPECIFIED
				if peer.MayRest, peer.Offsite = raftfsm.MayBeAway(p), raftfsm.IsOffsite(p); p.GetNoHistory() {
					peer.HistorySince = p.GetCreatedAt()
				}
			}
			peers = append(peers, peer)
		}
	}
	return peers
}

// keyCopying returns which key the host of a replica gives and gets. An off-site host gets none.
func (f *facts) keyCopying(r *tarnv1.Replica) tarnv1.KeyCopying {
	if h, _ := f.host(r.GetHostId()); h.GetOffsite() {
		return tarnv1.KeyCopying_KEY_COPYING_UNSPECIFIED
	}
	return extraspec.KeyCopying(f.share.GetExtraSpecs())
}

func (f *facts) source(replicaID string) *tarnv1.Source {
	for _, r := range f.replicas {
		if r.GetId() == replicaID {
			return sourceOf(r, f.host)
		}
	}
	return nil
}

func sourceOf(r *tarnv1.Replica, host func(string) (*tarnv1.Host, bool)) *tarnv1.Source {
	h, ok := host(r.GetHostId())
	if !ok {
		return nil
	}
	return &tarnv1.Source{ReplicaId: r.GetId(), HostId: h.GetId(), Address: h.GetAddress()}
}

// protectedGUIDs returns the sorted GUIDs of the snapshots that hosts must not remove: each replica's
// newest known snapshot, the base of each epoch, and those of a running promotion.
func (f *facts) protectedGUIDs() []uint64 {
	var guids []uint64
	for _, r := range f.replicas {
		guids = append(guids, r.GetHeadGuid())
	}
	fencing := f.share.GetFencing()
	for _, l := range fencing.GetLineage() {
		guids = append(guids, l.GetBaseGuid())
	}
	guids = append(guids, fencing.GetFinalGuid(), fencing.GetSealedGuid())
	slices.Sort(guids)
	guids = slices.Compact(guids)
	if len(guids) > 0 && guids[0] == 0 {
		guids = guids[1:]
	}
	return guids
}
