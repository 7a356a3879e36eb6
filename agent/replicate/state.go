package replicate

import (
	"strings"
	"time"

	"tarn/agent/barrier"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/verify"
	"tarn/internal/asof"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// state is the complete input of step: the assignment, the facts, and the worker's memory.
type state struct {
	instant instant

	// rest is how long the next pull has to wait for its turn.
	rest time.Duration
	// until is the snapshot at which that pull stops, or 0.
	until zfs.GUID
	// poolGUID is Config.PoolGUID.
	poolGUID zfs.GUID
	a        *tarnv1.Assignment
	l        layout
	f        facts
	// lease means that the replica may be written. held is also true if only a pause prevents that.
	lease, held bool
	// exportsPause means that the active replica is neither exported nor mounted again, while a person works on it.
	exportsPause bool
	episode
	// neverFollowed means that a new replica has not pulled yet. If it has taken up an orphan, the source has kept no base for that.
	neverFollowed bool

	// export is the state that the exporter last confirmed, or nil if it is unknown.
	export *exportState
	// pulling means that a stream is being received in the background.
	pulling bool
	// flags holds the flags of the last stream, to be stored in naming.MarkFlags. otherFlags is the second
	// guess, tried once if the dataset has no such mark and the first guess was rejected.
	flags, otherFlags string
	// lighter holds reduced flags for the next stream, after the pool rejected one as unsupported.
	lighter string
	// heldLast is the snapshot that is known to have the tarn.last hold.
	heldLast zfs.GUID
	// heldOlder means that older snapshots may still have that hold, which retention must release.
	heldOlder bool
	// rooted is the revision of the root directory's owner and mode that was last applied.
	rooted uint64
	// mountedAt is when the mount state was last observed or changed.
	mountedAt time.Time
	// changedAt is when the facts were last read, or changed by an action or a stream. Listings that
	// started earlier are ignored.
	changedAt time.Time
	// released means that an unmount has succeeded since the last mount, so no file is open. Being
	// unmounted does not prove that: the dead-man's fence only detaches the path, and open file
	// descriptors can still write.
	released bool
	// foundMount means that the present mount, if there is one, was not made by this worker.
	foundMount bool
	// opened means that the dataset has been mounted since this process started.
	opened bool
	// unlisted means that the engine cannot list holds.
	unlisted bool
	// below is the name of a child dataset that the inventory has found, or "".
	below string
	// damage describes data of the dataset that the pool cannot read, or that differ from the source's. It may be nil.
	damage error
	proof  proof
	// staged are the notes of the staging dataset, if this process has seen it begin.
	staged verify.Notes
	// hasKeyDir means that this host has a key directory, so it can create encrypted shares.
	hasKeyDir bool
	// keyErr is the reason why a locked dataset's key cannot be loaded, or nil if loading can be
	// tried.
	keyErr error
	props  shareProperties
	place  placement
	// barrier keeps accounts away from the dataset, unless localAccess says that they may pass.
	barrier     barrier.Barrier
	localAccess bool
	// enclosure is the barrier of the mounted dataset, wherever that lies. It is nil if that is unknown.
	enclosure *barrier.Barrier
	target    target
	tail      tail
	source    sourceChecks
	// backoff reports whether an action has failed recently and must not be retried yet.
	backoff func(kind) bool
	// asideDamage is the damage of the dataset that was last put aside, which is reported under its old name for a while.
	asideDamage error
	// crowdsOut is Team.clears as of the present step, for a copy.
	crowdsOut bool
	// uncopiedMembers is the argument of Worker.SeeUncopied, or nil.
	uncopiedMembers *asof.Journal
}

// episode is the part of the state that is reset whenever the replica's role, epoch, operation or
// source changes.
type episode struct {
	// turn is when Worker.awaitTurn gives up.
	turn time.Time
	// starting is Team.starts as of the present step.
	starting bool
	// done lists the kinds of actions that have succeeded since the lease last changed.
	done []kind
	// touched means that the dataset has to be read again, while the other facts hold.
	touched bool
	// froze is the number of bytes between the snapshot previous and the final one.
	froze    int64
	previous zfs.GUID
	// looked means that the facts have been read in this episode.
	looked bool
	// gone means that the replica has been removed, so its facts are not read again.
	gone bool

	// wantPull means that the source has, or may have, a new snapshot.
	wantPull bool
	// news is the source's head as last announced by the feed.
	news zfs.GUID
	// asked is news as it was when the last pull began.
	asked zfs.GUID
	// aheadSince is when the source was found rolled back; zero if it is not.
	aheadSince time.Time
	// pruned means that another tool's pruning explains the last fork. baselessSince is when it was found to have left no base.
	pruned        bool
	baselessSince time.Time
	// uncopied counts the active replica's user properties that exceed the limit for replication.
	uncopied int
	// bareStream means that a full receive with the share's properties failed, so the next one sets
	// none.
	bareStream bool
	// caughtUp means that a pull ended with nothing left to send.
	caughtUp bool
	// confirmed means that the dataset is known to belong to the source's history. Until then a former
	// owner is not exported.
	confirmed bool
	// pulledIn is the epoch in which a pull last succeeded.
	pulledIn uint64
	// diverged is set if the source reported a fork. It points to the last common GUID, or to 0 if
	// there is none.
	diverged *zfs.GUID
	// forkStays means that the snapshots after a fork have changes, or cannot be removed.
	forkStays bool
	// modified means that a secondary's dataset has been written since its newest snapshot.
	modified bool
	// deadToken means that the source cannot resume the partial receive.
	deadToken bool

	// sizeRefused is a size in bytes that ZFS rejected because the data is larger.
	sizeRefused  int64
	quotaRefusal quotaRefusal

	// These fields describe the dataset to adopt. compared means that it has a common snapshot with
	// the source, and unrelated that it has none. formerFree means that its unmount has succeeded.
	compared, unrelated, formerFree bool
	// noOffer means that no offered dataset has one.
	noOffer bool
	// orphanBelow means that the deletion has found a member below the dataset that stays.
	orphanBelow bool
	// pathTried means that the former mountpoint has been set, or was rejected.
	pathTried bool
	remount   remount
	// begun is when the episode began or its last pause ended, and revertErr the cause for which its revert was given up.
	begun     time.Time
	revertErr error
	// moment is the value for naming.MarkMoment, or "".
	moment string
	// untied means that tarn's holds have been removed from the dataset that is being given back.
	untied bool
	// These are for the SnapshotList.
	challenge    challenge
	foreignChild foreignChild
	heldSnapshot string
}

// startsEpisode reports whether the assignment a, following old, begins a new episode.
func startsEpisode(a, old *tarnv1.Assignment) bool {
	return old == nil || old.GetRole() != a.GetRole() || old.GetEpoch() != a.GetEpoch() || old.GetOpId() != a.GetOpId() ||
		old.GetSource().GetReplicaId() != a.GetSource().GetReplicaId() || old.GetSeal() != a.GetSeal()
}

// exportState is the state of the replica's export.
type exportState struct {
	active   bool // false: nothing is exported
	revision uint64
	readOnly bool
	at       string // the mountpoint
	lapsed   bool   // the export may exist in part, and must be applied again
	waits    bool   // it is not active, and its clients wait for it
}

// own reports whether the dataset has this replica's local marks.
func (s *state) own() bool {
	return s.f.marks.Share == s.a.GetShareId() && s.f.marks.Replica == s.a.GetReplicaId()
}

// epochAhead reports whether the dataset is marked with a later epoch than the assignment's, which must
// then be refused. The promotion that raised the mark is exempt, since it runs under the epoch that it
// ends.
func (s *state) epochAhead() bool {
	m, epoch := s.f.marks, s.a.GetEpoch()
	if s.a.GetRole() == tarnv1.Role_ROLE_FENCED && m.Role == inventory.RoleFenced && m.Op == s.a.GetOpId() {
		return m.Epoch > epoch+1
	}
	// An off-site copy is never sealed. Its later epoch is that of a takeover which the other server has overruled.
	return m.Epoch > epoch && (s.a.GetOffsite() == nil || s.a.GetOffsite().GetLocal() || !s.following())
}

// following reports whether the replica is assigned as a secondary.
func (s *state) following() bool { return s.a.GetRole() == tarnv1.Role_ROLE_SECONDARY }

// reachable reports whether the dataset is exported, or may be because the export's state is unknown.
func (s *state) reachable() bool { return s.kind() == "" && (s.export == nil || s.export.active) }

// exposed reports whether an export is known to exist, whether or not the dataset is still at its
// path.
func (s *state) exposed() bool { return s.export != nil && s.export.active }

func (s *state) mounted() bool { return s.f.ds != nil && s.f.ds.Mounted }

// open reports whether writes may still be possible, through the mount or an open file descriptor.
func (s *state) open() bool {
	return s.f.ds != nil && !s.f.ds.Volume && (s.f.ds.Mounted || !s.released)
}

func (s *state) token() bool { return s.f.ds != nil && s.f.ds.ResumeToken != "" }

// tokenUnusable reports whether a partial receive can never complete: the source cannot resume it, or its base
// is no longer the newest snapshot. ZFS detects the second case only at the end of the stream, on
// every attempt.
func (s *state) tokenUnusable() bool {
	stranded := s.f.base != 0 && s.f.versions.Newest().GUID != s.f.base && !s.pulling && !s.onlyTailAfter(s.f.base)
	return s.token() && (s.deadToken || stranded)
}

// stagingToken reports whether the staging dataset holds a partial receive.
func (s *state) stagingToken() bool { return s.f.staging != nil && s.f.staging.ResumeToken != "" }

// stagingUnusable reports whether a staging dataset exists that is neither resumable nor complete.
func (s *state) stagingUnusable() bool {
	return s.f.staging != nil && s.f.staging.ResumeToken == "" && s.f.arrived == 0 && !s.pulling
}

// exported reports whether the assigned access rules are in force at the current mountpoint.
func (s *state) exported(readOnly bool) bool {
	e := s.export
	return e != nil && e.active && !e.lapsed && e.readOnly == readOnly && e.revision == s.a.GetExports().GetRevision() && !s.exportedElsewhere()
}

// exportedElsewhere reports whether the export is at an earlier mountpoint of the dataset, where clients would
// now see other files.
func (s *state) exportedElsewhere() bool {
	return s.exposed() && s.f.ds != nil && s.export.at != "" && s.export.at != s.f.ds.Mountpoint
}

// readable reports whether the share's type lets clients read a secondary.
func (s *state) readable() bool {
	switch s.a.GetReplicationType() {
	case tarnv1.ReplicationType_REPLICATION_TYPE_READABLE, tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE:
		return true
	case tarnv1.ReplicationType_REPLICATION_TYPE_DR:
		return false
	case tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED:
	}
	return len(s.a.GetExports().GetRules()) > 0
}

// locked reports whether the replica needs a key that is not loaded.
func (s *state) locked() bool {
	return (s.needsKey() || s.inheritsKey()) && s.f.ds != nil && !s.f.ds.KeyLoaded
}

// canReplayLog reports whether the intent log may hold writes that are in no snapshot, and readLog can
// replay it.
func (s *state) canReplayLog() bool {
	return s.logUnreplayed() && !s.locked() && s.f.ds.Mountpoint != ""
}

// logUnreplayed reports whether the intent log may not have been replayed: the dataset has not been mounted
// since this process started, and its demotion is not complete.
func (s *state) logUnreplayed() bool { return !s.opened && !s.markedFenced() }

// headUnheld reports whether the head still needs the tarn.last hold. A snapshot of diverged data never
// does, because it was not received.
func (s *state) headUnheld() bool {
	n := s.head()
	return n.GUID != 0 && n.GUID != s.heldLast && !strings.HasPrefix(n.Name, naming.DivergentPrefix)
}

// markedFenced reports whether the running promotion has marked the dataset as fenced with the next epoch,
// so that it refuses the epoch that ends.
func (s *state) markedFenced() bool {
	m := s.f.marks
	return m.Role == inventory.RoleFenced && m.Epoch == s.a.GetEpoch()+1 && m.Op == s.a.GetOpId()
}

// conforms reports whether the dataset's marks match the assignment.
func (s *state) conforms() bool {
	m, a := s.f.marks, s.a
	switch a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		return m.Role == inventory.RolePrimary && m.Epoch == a.GetEpoch()
	case tarnv1.Role_ROLE_SECONDARY:
		return m.Role == inventory.RoleReplica && m.Epoch == a.GetEpoch() && m.Op == ""
	case tarnv1.Role_ROLE_FENCED:
		return s.markedFenced()
	}
	return a.GetRole() == tarnv1.Role_ROLE_DELETING || a.GetRole() == tarnv1.Role_ROLE_RELEASING
}

// hasRemovedSnapshot reports whether the dataset has a user's snapshot that the assignment lists as removed.
func (s *state) hasRemovedSnapshot() bool {
	for _, r := range s.a.GetRemovedSnapshots() {
		if _, ok := s.f.versions.Named(naming.UserPrefix + r.GetSnapshotId()); ok && !keepsName(r) {
			return true
		}
	}
	return false
}

// adopts reports whether a wanted snapshot is an existing one that has to be adopted.
func (s *state) adopts(x *tarnv1.WantedSnapshot) bool {
	return x.GetGuid() == 0 && x.GetManagedFrom() != ""
}

// keepsName reports whether x is released from tarn's management but keeps its name, because tarn
// created it and it has no former name.
func keepsName(x *tarnv1.WantedSnapshot) bool { return x.GetRelease() && x.GetManagedFrom() == "" }

func peerReplicas(a *tarnv1.Assignment) []string {
	var ids []string
	for _, p := range a.GetPeers() {
		ids = append(ids, p.GetReplicaId())
	}
	return ids
}
