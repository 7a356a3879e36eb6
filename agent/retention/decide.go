package retention

import (
	"slices"
	"strings"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// input is what retention on one host follows from. It is local: no other host
// can have anything removed here.
type input struct {
	versions zfs.History
	// tags are the holds on each snapshot, by its name.
	tags map[string][]string
	// late are the holds that are older than a peer may be away.
	late map[release]bool
	// self is this replica; following says that it receives.
	self      string
	following bool
	// peers are the replicas that pull from this one; unknown those that nobody has
	// known for long.
	peers   []string
	unknown map[string]bool
	// protected are the GUIDs that the control plane counts on, fixed those among
	// them that a bookmark cannot stand for: bases of the lineage.
	protected, fixed map[zfs.GUID]bool
	recent           int
	// users are GUIDs of snapshots that users asked for, whatever their names.
	users map[zfs.GUID]bool
	// policy keeps more, by the age at now.
	policy policy
	now    time.Time
	// awaited names a peer for each snapshot that its policy keeps and that it has not received.
	awaited map[zfs.GUID]string
	// clones are datasets that stand on a snapshot, by its name; stuck says what kept
	// a snapshot from being destroyed when that was tried.
	clones map[string][]string
	stuck  map[zfs.GUID]string
}

// release is one hold to let go of.
type release struct {
	tag  string
	name string
}

// conversion is a snapshot whose place bookmarks take, one per replica that may
// need it as a base.
type conversion struct {
	of       zfs.Version
	replicas []string
}

// verdict is what retention does, in this order.
type verdict struct {
	convert []conversion
	release []release
	// stale is how many of release had been forgotten by a replica nobody knows.
	stale int
	// cursors are bookmarks of such replicas.
	cursors []zfs.Version
	destroy []zfs.Version
	// judged are all snapshots with what keeps them, by createtxg.
	judged []judgement
}

// idle reports that there is nothing to do.
func (v verdict) idle() bool {
	return len(v.convert)+len(v.release)+len(v.cursors)+len(v.destroy) == 0
}

// judgement is one snapshot with all that keeps it; nothing does if it goes.
type judgement struct {
	of      zfs.Version
	reasons []reason
	// overdue: the policy is responsible for it and would let it go, other than it
	// nothing of tarn's own needs it, and still it has to stay.
	overdue bool
}

// reason is why a snapshot stays, with what a reader would ask next.
type reason struct {
	kind   tarnv1.RetentionReason
	detail string
}

// Reasons, short.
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
)

// decide says what goes: holds that guard nothing any more, and replication
// snapshots that no replica can need as a base and the policy does not keep. It is
// pure. What is not the policy's, the newest snapshot, and whatever is held or
// cloned stay.
func (in input) decide() (v verdict) {
	var snaps []zfs.Version
	marked := map[zfs.GUID]bool{}
	for _, x := range in.versions {
		id := naming.CursorOwner(x)
		switch {
		case x.Kind == zfs.KindSnapshot:
			snaps = append(snaps, x)
		case id != "" && in.unknown[id]:
			v.cursors = append(v.cursors, x)
		case id != "":
			marked[x.GUID] = true
		}
	}
	aged, recent := in.policy.grid(snaps, in.now), in.recents(snaps)
	for i, s := range snaps {
		n := need{newest: i == len(snaps)-1, recent: recent[s.GUID], base: in.protected[s.GUID] && !marked[s.GUID]}
		n.rule, n.aged = aged[s.GUID]
		n.awaitedBy = in.awaited[s.GUID]
		in.judge(s, n, &v)
	}
	return v
}

// recents are the newest snapshot, whoever's it is, and with it as many as have to stay of
// the newest of tarn's own: however many others there are in between, replicas need time to
// find a base among these.
func (in input) recents(snaps []zfs.Version) map[zfs.GUID]bool {
	out := map[zfs.GUID]bool{}
	for i, s := range slices.Backward(snaps) {
		if i == len(snaps)-1 || len(out) < in.recent && len(in.belongs(s)) == 0 {
			out[s.GUID] = true
		}
	}
	return out
}

// need is what tarn itself wants of one snapshot.
type need struct {
	newest, recent, base, aged bool
	rule                       int // of the policy, that keeps it for its age
	awaitedBy                  string
}

// judge decides about one snapshot.
func (in input) judge(s zfs.Version, n need, v *verdict) {
	needed := n.recent || n.base || in.fixed[s.GUID]
	held, away := in.holders(s, needed, v)
	j := judgement{of: s, reasons: in.belongs(s)}
	theirs := len(j.reasons) > 0
	j.reasons = append(j.reasons, in.needs(s, n)...)
	own := len(j.reasons) > 0
	j.reasons = append(j.reasons, held...)
	for _, c := range in.clones[s.Name] {
		j.reasons = append(j.reasons, reason{whyClone, c})
	}
	if why, ok := in.stuck[s.GUID]; ok && len(j.reasons) == 0 {
		j.reasons = append(j.reasons, reason{whyStuck, why})
	}
	history := n.aged || n.awaitedBy != ""
	pinned := len(held) > 0 || len(in.clones[s.Name]) > 0 || in.stuck[s.GUID] != ""
	switch {
	case theirs || pinned || len(away) > 0 && (n.recent || history || in.fixed[s.GUID]):
		// Late holds stay with what stays anyway.
		for _, replica := range away {
			j.reasons = append(j.reasons, reason{whyHeld, naming.HoldStep + replica})
		}
		j.overdue = !own
	case len(away) > 0:
		for _, replica := range away {
			v.release = append(v.release, release{tag: naming.HoldStep + replica, name: s.Name})
		}
		v.convert = append(v.convert, conversion{of: s, replicas: append(away, in.silent(s)...)})
		v.destroy = append(v.destroy, s)
		j.reasons = nil
	case !needed && !history:
		v.destroy = append(v.destroy, s)
	}
	v.judged = append(v.judged, j)
}

// belongs tells who else a snapshot belongs to; nobody for what retention may remove.
func (in input) belongs(s zfs.Version) []reason {
	switch {
	case in.users[s.GUID] || strings.HasPrefix(s.Name, naming.UserPrefix):
		return []reason{{kind: whyUser}}
	case strings.HasPrefix(s.Name, naming.DivergentPrefix):
		return []reason{{kind: whyDivergent}}
	case !in.policy.removable(s):
		return []reason{{kind: whyForeign}}
	}
	return nil
}

// needs tells what tarn keeps a snapshot for.
func (in input) needs(s zfs.Version, n need) []reason {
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

// holders reads the holds on one snapshot: those that keep it, and the peers whose
// own are late. Holds that guard nothing are released.
func (in input) holders(s zfs.Version, needed bool, v *verdict) (held []reason, away []string) {
	for _, tag := range in.tags[s.Name] {
		r := release{tag: tag, name: s.Name}
		replica := naming.HoldOwner(tag)
		switch {
		case replica != "" && in.unknown[replica]:
			v.release = append(v.release, r)
			v.stale++
		case tag == naming.HoldLast+in.self && !in.following && !needed:
			// A receipt of a time when this replica still followed.
			v.release = append(v.release, r)
		case in.late[r] && tag == naming.HoldStep+replica && slices.Contains(in.peers, replica):
			away = append(away, replica)
		default:
			held = append(held, reason{whyHeld, tag})
		}
	}
	// References whose tag could not be listed are somebody's.
	if s.UserRefs > len(in.tags[s.Name]) {
		held = append(held, reason{whyHeld, "a tag that this storage does not list"})
	}
	return held, away
}

// silent are the peers that may stand on s though they never asked here: the
// control plane protects it, and nothing is held for them.
func (in input) silent(s zfs.Version) []string {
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

// Protected returns the GUIDs of the snapshots that other hosts count on, by the control
// plane's word.
func Protected(a *tarnv1.Assignment) map[zfs.GUID]bool {
	set := fixed(a)
	for _, g := range a.GetProtectedGuids() {
		set[zfs.GUID(g)] = true
	}
	delete(set, 0)
	return set
}

// fixed are the GUIDs that this host must go on having as snapshots.
func fixed(a *tarnv1.Assignment) map[zfs.GUID]bool {
	set := map[zfs.GUID]bool{zfs.GUID(a.GetFinalGuid()): true}
	for _, e := range a.GetLineage() {
		set[zfs.GUID(e.GetBaseGuid())] = true
	}
	delete(set, 0)
	return set
}

// users are the GUIDs of snapshots that the share's users want.
func users(a *tarnv1.Assignment) map[zfs.GUID]bool {
	set := map[zfs.GUID]bool{}
	for _, s := range a.GetSnapshots() {
		set[zfs.GUID(s.GetGuid())] = true
	}
	delete(set, 0)
	return set
}
