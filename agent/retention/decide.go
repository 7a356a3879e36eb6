package retention

import (
	"slices"
	"strings"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// input holds all facts on which the retention decision for one replica depends. The decision is
// local: another host cannot order a snapshot's removal.
type input struct {
	versions zfs.History
	// tags are the holds on each snapshot, by its name.
	tags map[string][]string
	// late marks the holds that are older than Config.Away.
	late map[release]bool
	// self is this replica's id. following is true if it is a secondary.
	self      string
	following bool
	// peers are the replicas that pull from this one. unknown are replicas that own holds or bookmarks
	// here but have been missing from the assignment for longer than unknownFor.
	peers   []string
	unknown map[string]bool
	// protected are the GUIDs that the control plane relies on. fixed are those among them that a
	// bookmark cannot replace: the bases of the lineage and the final snapshot.
	protected, fixed map[zfs.GUID]bool
	recent           int
	// noHolds is Config.NoHolds, and bookmarked are then the bases that peers' holds would keep.
	noHolds    bool
	bookmarked map[zfs.GUID]bool
	// users are GUIDs of snapshots that users asked for, whatever their names.
	users map[zfs.GUID]bool
	// inherited are the snapshots that stay in place of another replica.
	inherited map[zfs.GUID]bool
	// gone are snapshots of people and of other tools that the active replica has said it lacks.
	gone map[zfs.GUID]bool
	// policy keeps further snapshots according to their age at the time now.
	policy policy
	now    time.Time
	// earlier is the last transaction group before an adoption whose snapshots have to stay; 0 for none.
	earlier uint64
	// hold is nil except on an off-site host.
	hold *Hold
	// awaited names a peer for each snapshot that its policy keeps and that it has not received.
	awaited map[zfs.GUID]string
	// clones lists the clones of each snapshot, by snapshot name. stuck holds the error of each
	// snapshot whose destruction recently failed.
	clones map[string][]string
	stuck  map[zfs.GUID]string
}

// release identifies one hold by its tag and snapshot name.
type release struct {
	tag  string
	name string
}

// conversion is a snapshot to be replaced by bookmarks, one for each replica that may need it as an
// incremental base.
type conversion struct {
	of       zfs.Version
	replicas []string
}

// verdict lists the actions of one retention run, in the order in which they are carried out.
type verdict struct {
	convert []conversion
	release []release
	// stale counts the entries of release that belong to unknown replicas.
	stale int
	// cursors are the bookmarks of unknown replicas, which are to be destroyed.
	cursors []zfs.Version
	destroy []zfs.Version
	// judged lists all snapshots with their reasons to stay, ordered by createtxg.
	judged []judgement
}

// idle reports that there is nothing to do.
func (v verdict) idle() bool {
	return len(v.convert)+len(v.release)+len(v.cursors)+len(v.destroy) == 0
}

// judgement is one snapshot with all reasons to keep it. Without reasons it is destroyed.
type judgement struct {
	of      zfs.Version
	reasons []reason
	// overdue is true if the snapshot has expired under the policy and tarn does not need it, but a
	// hold, a clone or an error prevents its destruction.
	overdue bool
}

// reason is one reason to keep a snapshot. detail names the rule, hold, clone, peer or error.
type reason struct {
	kind   tarnv1.RetentionReason
	detail string
}

// Short names for the values of tarnv1.RetentionReason.
const (
	whyNewest    = tarnv1.RetentionReason_RETENTION_REASON_NEWEST
	whyRecent    = tarnv1.RetentionReason_RETENTION_REASON_RECENT
	whyPolicy    = tarnv1.RetentionReason_RETENTION_REASON_POLICY
	whyLineage   = tarnv1.RetentionReason_RETENTION_REASON_LINEAGE
	whyBase      = tarnv1.RetentionReason_RETENTION_REASON_BASE
	whyHeld      = tarnv1.RetentionReason_RETENTION_REASON_HELD
	whyClone     = tarnv1.RetentionReason_RETENTION_REASON_CLONED
	whyUser      = tarnv1.RetentionReason_RETENTION_REASON_USER
	whyForeign   = tarnv1.RetentionReason_RETENTION_REASON_FOREIGN
	whyDivergent = tarnv1.RetentionReason_RETENTION_REASON_DIVERGENT
	whyStuck     = tarnv1.RetentionReason_RETENTION_REASON_STUCK
	whyAwaited   = tarnv1.RetentionReason_RETENTION_REASON_AWAITED
	whyFormer    = tarnv1.RetentionReason_RETENTION_REASON_FORMER_POLICY
	whyEarlier   = tarnv1.RetentionReason_RETENTION_REASON_EARLIER
	whyInherited = tarnv1.RetentionReason_RETENTION_REASON_INHERITED
	whyNamed     = tarnv1.RetentionReason_RETENTION_REASON_NAMED
	whyOnSource  = tarnv1.RetentionReason_RETENTION_REASON_ON_SOURCE
	whyHoldTime  = tarnv1.RetentionReason_RETENTION_REASON_HOLD_TIME
)

// decide returns the actions of a retention run: it releases obsolete holds, and destroys replication
// snapshots that no replica can need as a base and the policy does not keep. Snapshots that the policy
// does not manage, the newest snapshot, and held or cloned snapshots stay. It is a pure function.
func (in input) decide() (v verdict) {
	var snaps []zfs.Version
	marked := map[zfs.GUID]bool{}
	for _, x := range in.versions {
		id := naming.CursorOwner(x)
		switch {
		case x.Kind == zfs.KindSnapshot:
			snaps = append(snaps, x)
		case in.unknown[id]:
			v.cursors = append(v.cursors, x)
		case id != "":
			marked[x.GUID] = true
		}
	}
	aged, recent, held := in.policy.grid(snaps, in.now), in.recents(snaps), in.hold.first(snaps)
	waiting := in.policy.waiting(snaps, in.now)
	for i, s := range snaps {
		n := need{newest: i == len(snaps)-1, recent: recent[s.GUID], base: in.protected[s.GUID] && !marked[s.GUID] || in.bookmarked[s.GUID]}
		n.rule, n.aged = aged[s.GUID]
		n.awaitedBy, n.formerRule, n.holdTime = in.awaited[s.GUID], waiting[s.GUID], i >= held
		in.judge(s, n, &v)
	}
	return v
}

// recents returns the newest snapshot, regardless of its owner, and the next newest snapshots that
// retention manages, in.recent in total. Other snapshots in between do not count, because replicas
// need time to find a base among the managed ones. An owner with peers also keeps its newest replication
// snapshot, without which naming.DoubtfulCursors would distrust their bookmarks. A copy keeps the newest snapshot of
// syncoid, to which that tool may take the source back.
func (in input) recents(snaps []zfs.Version) map[zfs.GUID]bool {
	out, lacksOwn := map[zfs.GUID]bool{}, !in.following && len(in.peers) > 0
	for i, s := range slices.Backward(snaps) {
		newestOwn := lacksOwn && naming.IsReplication(s.Name)
		if i == len(snaps)-1 || newestOwn || len(out) < in.recent && len(in.ownerReasons(s)) == 0 {
			out[s.GUID] = true
		}
		lacksOwn = lacksOwn && !newestOwn
	}
	if sync := naming.NewestSync(snaps); in.following && sync.GUID != 0 {
		out[sync.GUID] = true
	}
	return out
}

// need holds tarn's own reasons to keep one snapshot.
type need struct {
	newest, recent, base, aged, holdTime bool
	rule                                 int // index of the policy rule that keeps it, if aged is set
	awaitedBy, formerRule                string
}

// judge decides about one snapshot and adds the result to v.
func (in input) judge(s zfs.Version, n need, v *verdict) {
	needed := n.recent || n.base || in.fixed[s.GUID]
	held, away := in.judgeHolds(s, needed, v)
	j := judgement{of: s, reasons: in.ownerReasons(s)}
	theirs := len(j.reasons) > 0
	j.reasons = append(j.reasons, in.needReasons(s, n)...)
	own := len(j.reasons) > 0
	j.reasons = append(j.reasons, held...)
	for _, c := range in.clones[s.Name] {
		j.reasons = append(j.reasons, reason{whyClone, c})
	}
	if why, ok := in.stuck[s.GUID]; ok && len(j.reasons) == 0 {
		j.reasons = append(j.reasons, refusalReason(why))
	}
	history := n.aged || n.holdTime || n.awaitedBy != "" || n.formerRule != ""
	pinned := len(held) > 0 || len(in.clones[s.Name]) > 0 || in.stuck[s.GUID] != ""
	switch {
	case theirs || pinned || len(away) > 0 && (n.recent || history || in.fixed[s.GUID]):
		// The snapshot stays anyway, so keep the holds of absent peers too.
		for _, replica := range away {
			j.reasons = append(j.reasons, reason{whyHeld, naming.HoldStep + replica})
		}
		j.overdue = !own
	case len(away) > 0:
		for _, replica := range away {
			v.release = append(v.release, release{tag: naming.HoldStep + replica, name: s.Name})
		}
		v.convert = append(v.convert, conversion{of: s, replicas: append(away, in.silentPeers(s)...)})
		v.destroy = append(v.destroy, s)
		j.reasons = nil
	case !needed && !history:
		v.destroy = append(v.destroy, s)
	}
	v.judged = append(v.judged, j)
}

// refusalReason returns the reason for the error with which the storage refused to destroy a snapshot. ZFS
// names the clones that the pool's listing does not have, one on each line.
func refusalReason(text string) reason {
	if _, clones, ok := strings.Cut(text, "to destroy the following datasets:"); ok {
		return reason{whyClone, strings.ReplaceAll(strings.TrimSpace(clones), "\n", ", ")}
	}
	return reason{whyStuck, text}
}

// ownerReasons returns the reason if retention does not manage a snapshot: it belongs to a user, a
// divergent copy or another tool, is kept by its name, is older than the adoption, is inherited, or may still be on the
// active replica. It returns nil for a snapshot that retention may remove.
func (in input) ownerReasons(s zfs.Version) []reason {
	switch {
	case in.users[s.GUID] || strings.HasPrefix(s.Name, naming.UserPrefix):
		return []reason{{kind: whyUser}}
	case strings.HasPrefix(s.Name, naming.DivergentPrefix):
		return []reason{{kind: whyDivergent}}
	case in.policy.ruleForName(s) != "":
		return []reason{{whyNamed, in.policy.ruleForName(s)}}
	case !in.policy.removable(s), in.policy.followsSource(s) && !in.following:
		return []reason{{kind: whyForeign}}
	case s.CreateTXG <= in.earlier && in.earlier > 0:
		return []reason{{kind: whyEarlier}}
	case in.inherited[s.GUID]:
		return []reason{{kind: whyInherited}}
	case in.policy.followsSource(s) && !in.gone[s.GUID]:
		return []reason{{kind: whyOnSource}}
	}
	return nil
}

// needReasons converts tarn's own needs for a snapshot to reasons.
func (in input) needReasons(s zfs.Version, n need) []reason {
	var list []reason
	if n.newest {
		list = append(list, reason{kind: whyNewest})
	}
	if n.recent && !n.newest {
		list = append(list, reason{kind: whyRecent})
	}
	if n.aged {
		list = append(list, reason{whyPolicy, in.policy.ruleText(n.rule)})
	}
	if n.formerRule != "" && !n.aged {
		list = append(list, reason{whyFormer, n.formerRule})
	}
	if n.holdTime && !n.aged {
		list = append(list, reason{kind: whyHoldTime})
	}
	if n.awaitedBy != "" && !n.aged {
		list = append(list, reason{whyAwaited, n.awaitedBy})
	}
	if in.fixed[s.GUID] {
		list = append(list, reason{kind: whyLineage})
	} else if n.base {
		list = append(list, reason{kind: whyBase})
	}
	return list
}

// judgeHolds classifies the holds on one snapshot. It returns those that keep the snapshot, and the
// peers whose holds are older than Config.Away. It adds obsolete holds to v.release.
func (in input) judgeHolds(s zfs.Version, needed bool, v *verdict) (held []reason, away []string) {
	for _, tag := range in.tags[s.Name] {
		r := release{tag: tag, name: s.Name}
		replica := naming.HoldOwner(tag)
		switch {
		case in.unknown[replica]:
			v.release = append(v.release, r)
			v.stale++
		case tag == naming.HoldLast+in.self && !in.following && (!needed || in.noHolds):
			// This hold is left over from the time when this replica was a secondary.
			v.release = append(v.release, r)
		case in.late[r] && tag == naming.HoldStep+replica && slices.Contains(in.peers, replica):
			away = append(away, replica)
		default:
			held = append(held, reason{whyHeld, tag})
		}
	}
	// Holds whose tags could not be listed also keep the snapshot.
	if s.UserRefs > len(in.tags[s.Name]) {
		held = append(held, reason{whyHeld, "a tag that this storage does not list"})
	}
	return held, away
}

// silentPeers returns the peers that may need s as a base although they have never pulled from this
// replica: the control plane protects s, and they have no hold here.
func (in input) silentPeers(s zfs.Version) []string {
	if !in.protected[s.GUID] {
		return nil
	}
	asked := map[string]bool{}
	for _, tags := range in.tags {
		for _, tag := range tags {
			if replica, ok := strings.CutPrefix(tag, naming.HoldStep); ok {
				asked[replica] = true
			}
		}
	}
	var list []string
	for _, p := range in.peers {
		if !asked[p] {
			list = append(list, p)
		}
	}
	return list
}

// Protected returns the GUIDs of the snapshots that other hosts rely on, according to the assignment.
func Protected(a *tarnv1.Assignment) map[zfs.GUID]bool {
	set := fixed(a)
	for _, g := range a.GetProtectedGuids() {
		set[zfs.GUID(g)] = true
	}
	delete(set, 0)
	return set
}

// fixed returns the GUIDs that must remain snapshots and cannot be replaced by bookmarks.
func fixed(a *tarnv1.Assignment) map[zfs.GUID]bool {
	set := map[zfs.GUID]bool{zfs.GUID(a.GetFinalGuid()): true}
	for _, e := range a.GetLineage() {
		set[zfs.GUID(e.GetBaseGuid())] = true
	}
	delete(set, 0)
	return set
}

// users returns the GUIDs of the share's user snapshots.
func users(a *tarnv1.Assignment) map[zfs.GUID]bool {
	set := map[zfs.GUID]bool{}
	for _, s := range a.GetSnapshots() {
		set[zfs.GUID(s.GetGuid())] = true
	}
	delete(set, 0)
	return set
}
