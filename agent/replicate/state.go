package replicate

import (
	"strings"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// state is all that the next action follows from.
type state struct {
	a     *tarnv1.Assignment
	l     layout
	f     facts
	lease bool
	episode

	// export is what the exporter confirmed last; nil when that is not known.
	export *exportState
	// pulling: a stream is being received in the background.
	pulling bool
	// flags of the last stream, to be kept with the dataset. otherFlags are tried once
	// where it keeps none and the first try did not fit.
	flags, otherFlags string
	// lighter are flags for the next stream after one that the pool could not take.
	lighter string
	// heldLast is the snapshot known to be held as last received.
	heldLast zfs.GUID
	// heldOlder: others may be held as last received too, and retention is to let them go.
	heldOlder bool
	// rooted is the wish for the root directory that was put in force last.
	rooted uint64
	// mountedAt is when the mount state was last looked at or changed.
	mountedAt time.Time
	// changedAt is when the facts were last read, or changed by an action or a stream:
	// an older listing says nothing about them.
	changedAt time.Time
	// released: an unmount succeeded since the dataset was last mounted, so that no
	// handle is open on it. That it is not mounted proves nothing: the dead-man's
	// fence ends reachability by path and leaves open handles writing.
	released bool
	// opened: the dataset was mounted since this process began.
	opened bool
	// unlisted: the engine does not say whose holds there are.
	unlisted bool
	// below is a dataset that somebody made below a copy, as the survey saw it.
	below string
	// damage is what the pool cannot read of the dataset.
	damage error
	// keyed: this host keeps keys, so encrypted shares can start here.
	keyed bool
	// keyless is why the key of a locked dataset cannot be loaded; nil when it can be tried.
	keyless error
	props   shareProperties
	tail    tail
	// backoff tells actions that failed a moment ago.
	backoff func(kind) bool
}

// episode is what a replica has learned since its role, epoch, operation or source changed.
// Nothing of it holds after the next such change.
type episode struct {
	// looked: the dataset was looked at in this episode.
	looked bool
	// gone: the replica was removed; nothing is to be looked at again.
	gone bool

	// wantPull: the source has, or may have, something new.
	wantPull bool
	// news is the head that the feed told last.
	news zfs.GUID
	// asked is news as it was when the last pull began.
	asked zfs.GUID
	// aheadSince is when the source was found rolled back; zero if it is not.
	aheadSince time.Time
	// uncopied counts the active replica's user properties beyond those that travel.
	uncopied int
	// bareStream: a full stream failed that set the share's properties; the next one sets none.
	bareStream bool
	// caughtUp: a pull ended with nothing left to send.
	caughtUp bool
	// confirmed: what is here belongs to the source's history, as far as is known.
	// Before, a former owner shows nothing.
	confirmed bool
	// diverged: the source said that histories forked after this GUID (0: nothing in common).
	diverged *zfs.GUID
	// modified: the head of the dataset is not its newest snapshot, though nobody may write.
	modified bool
	// deadToken: the source cannot resume what is half received.
	deadToken bool

	// sizeRefused is a size that did not fit the data, in bytes.
	sizeRefused int64

	// compared: the source can go on from the dataset that is to be taken over;
	// unrelated: it cannot. formerFree: nobody has that one open.
	compared, unrelated, formerFree bool
	// pathTried: the former mountpoint was set, or refused.
	pathTried bool
	// untied: nothing of tarn's is held on the dataset that is given back.
	untied bool
}

// starts reports that an assignment begins a new episode.
func starts(a, old *tarnv1.Assignment) bool {
	return old == nil || old.GetRole() != a.GetRole() || old.GetEpoch() != a.GetEpoch() || old.GetOpId() != a.GetOpId() ||
		old.GetSource().GetReplicaId() != a.GetSource().GetReplicaId() || old.GetSeal() != a.GetSeal()
}

// exportState is what clients can reach.
type exportState struct {
	active   bool // false: nothing is exported
	revision uint64
	readOnly bool
	at       string // the mountpoint
	lapsed   bool   // it is there at least in part, and has to be applied again
}

// own reports that the dataset carries this replica's local marks.
func (s *state) own() bool {
	return s.f.marks.share == s.a.GetShareId() && s.f.marks.replica == s.a.GetReplicaId()
}

// ahead reports that the dataset is sealed against this assignment's epoch. The
// promotion that raised the floor goes on acting under the epoch that it ends.
func (s *state) ahead() bool {
	m, epoch := s.f.marks, s.a.GetEpoch()
	if s.a.GetRole() == tarnv1.Role_ROLE_FENCED && m.role == roleFenced && m.op == s.a.GetOpId() {
		return m.epoch > epoch+1
	}
	return m.epoch > epoch
}

// following reports that the replica is to follow another one.
func (s *state) following() bool { return s.a.GetRole() == tarnv1.Role_ROLE_SECONDARY }

// reachable reports that clients may reach the dataset, or that it is not known.
func (s *state) reachable() bool { return s.export == nil || s.export.active }

// exposed reports that clients may reach where the dataset was, whatever is there now.
func (s *state) exposed() bool { return s.export != nil && s.export.active }

func (s *state) mounted() bool { return s.f.ds != nil && s.f.ds.Mounted }

// open reports that somebody may still write: by path, or through a handle.
func (s *state) open() bool { return s.f.ds != nil && (s.f.ds.Mounted || !s.released) }

func (s *state) token() bool { return s.f.ds != nil && s.f.ds.ResumeToken != "" }

// dead reports half a receive that cannot be ended: the source does not know it, or the
// dataset got another newest snapshot since, which ZFS finds out at its very end, each time
// that it is resumed.
func (s *state) dead() bool {
	stranded := s.f.base != 0 && s.f.versions.Newest().GUID != s.f.base && !s.pulling && !s.onlyTailAfter(s.f.base)
	return s.token() && (s.deadToken || stranded)
}

// stagingToken reports half a full stream.
func (s *state) stagingToken() bool { return s.f.staging != nil && s.f.staging.ResumeToken != "" }

// junk reports a staging dataset that is neither half received nor complete.
func (s *state) junk() bool {
	return s.f.staging != nil && s.f.staging.ResumeToken == "" && s.f.arrived == 0 && !s.pulling
}

// exported reports that the wanted rules are in force.
func (s *state) exported(readOnly bool) bool {
	e := s.export
	return e != nil && e.active && !e.lapsed && e.readOnly == readOnly && e.revision == s.a.GetExports().GetRevision() && !s.elsewhere()
}

// elsewhere reports that clients reach the path where the dataset was mounted before
// somebody gave it another mountpoint: what they find there is something else.
func (s *state) elsewhere() bool {
	return s.exposed() && s.f.ds != nil && s.export.at != "" && s.export.at != s.f.ds.Mountpoint
}

// readable reports that clients of a secondary may look at it.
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

// locked reports that the data cannot be read: the key is not loaded.
func (s *state) locked() bool { return s.a.GetEncrypted() && s.f.ds != nil && !s.f.ds.KeyLoaded }

// unread reports that the intent log may have what is in no snapshot (see readLog), and can
// be read.
func (s *state) unread() bool { return s.unseen() && !s.locked() && s.f.ds.Mountpoint != "" }

// unseen reports that the dataset was not mounted since this process began, nor was its
// last epoch ended by a life before.
func (s *state) unseen() bool { return !s.opened && !s.floored() }

// unheld reports that the newest snapshot is not yet held as last received. A
// sealed head is not: it was never received.
func (s *state) unheld() bool {
	n := s.head()
	return n.GUID != 0 && n.GUID != s.heldLast && !strings.HasPrefix(n.Name, naming.DivergentPrefix)
}

// floored reports that the dataset refuses the epoch that ends.
func (s *state) floored() bool {
	m := s.f.marks
	return m.role == roleFenced && m.epoch == s.a.GetEpoch()+1 && m.op == s.a.GetOpId()
}

// conforms reports that the dataset's marks say what the assignment says.
func (s *state) conforms() bool {
	m, a := s.f.marks, s.a
	switch a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		return m.role == rolePrimary && m.epoch == a.GetEpoch()
	case tarnv1.Role_ROLE_SECONDARY:
		return m.role == roleReplica && m.epoch == a.GetEpoch() && m.op == ""
	case tarnv1.Role_ROLE_FENCED:
		return s.floored()
	}
	return a.GetRole() == tarnv1.Role_ROLE_DELETING || a.GetRole() == tarnv1.Role_ROLE_RELEASING
}

// unwanted reports that a snapshot is here which the control plane wants removed.
func (s *state) unwanted() bool {
	for _, r := range s.a.GetRemovedSnapshots() {
		if _, ok := s.f.versions.Named(naming.UserPrefix + r.GetSnapshotId()); ok && !keepsName(r) {
			return true
		}
	}
	return false
}

// adopts reports that a wanted snapshot is one that the dataset had before.
func (s *state) adopts(x *tarnv1.WantedSnapshot) bool {
	return x.GetGuid() == 0 && x.GetManagedFrom() != ""
}

// keepsName reports a snapshot that tarn took and that stays when it is nobody's: it
// has no other name.
func keepsName(x *tarnv1.WantedSnapshot) bool { return x.GetRelease() && x.GetManagedFrom() == "" }

func peerReplicas(a *tarnv1.Assignment) []string {
	var ids []string
	for _, p := range a.GetPeers() {
		ids = append(ids, p.GetReplicaId())
	}
	return ids
}
