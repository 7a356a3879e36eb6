package problem

import (
	"cmp"
	"strconv"
	"strings"
	"unicode"

	"tarn/controlplane/gate"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// shareNames counts the shares of each name in the caller's project, where commands look names up.
func (t *tally) shareNames() map[string]int {
	names := map[string]int{}
	for s := range t.View.SharesOfProject(cmp.Or(t.Who.Project, gate.DefaultProject)) {
		names[s.GetName()]++
	}
	return names
}

// shareRef returns the argument by which a command finds a share: its name if that is unambiguous and safe to
// paste, or else its id.
func (t *tally) shareRef(s *tarnv1.Share) string {
	name := s.GetName()
	if s.GetProjectId() == cmp.Or(t.Who.Project, gate.DefaultProject) && !s.GetIsSoftDeleted() && display.Pastable(name) && t.names()[name] == 1 {
		return name
	}
	return s.GetId()
}

// replicaRef is shareRef for a replica.
func (t *tally) replicaRef(s *tarnv1.Share, r *tarnv1.Replica) string {
	ref := display.ReplicaRef(t.shareRef(s), r, t.View.ReplicasOfShare(s.GetId()), t.Who.IsOperator())
	if t.names()[ref] > 0 { // `tarn promote` would take the share of that name
		return r.GetId()
	}
	return ref
}

// snapshotRef is shareRef for a snapshot.
func (t *tally) snapshotRef(s *tarnv1.Snapshot) string {
	if s.GetProjectId() == cmp.Or(t.Who.Project, gate.DefaultProject) && display.Pastable(s.GetName()) && t.snapshots()[s.GetName()] == 1 {
		return s.GetName()
	}
	return s.GetId()
}

// snapshotNames is shareNames for snapshots.
func (t *tally) snapshotNames() map[string]int {
	names := map[string]int{}
	for s := range t.View.SnapshotsOfProject(cmp.Or(t.Who.Project, gate.DefaultProject)) {
		names[s.GetName()]++
	}
	return names
}

// ref returns the name by which commands find the share, replica or snapshot with an id, or else the id.
func (t *tally) ref(id string) string {
	if r, ok := t.View.Replica(id); ok {
		s, _ := t.View.Share(r.GetShareId())
		return t.replicaRef(s, r)
	}
	if s, ok := t.View.Share(id); ok {
		return t.shareRef(s)
	}
	if s, ok := t.View.Snapshot(id); ok {
		return t.snapshotRef(s)
	}
	return id
}

// shareText names a share in a sentence.
func (t *tally) shareText(s *tarnv1.Share) string {
	if t.shareRef(s) == s.GetId() {
		return "share " + QuotedName(s) + " (" + s.GetId() + ")"
	}
	return "share " + s.GetName()
}

// replicaText names a replica in a sentence.
func (t *tally) replicaText(s *tarnv1.Share, r *tarnv1.Replica) string {
	if ref := t.replicaRef(s, r); ref != r.GetId() {
		return "replica " + ref
	}
	return "replica " + r.GetId() + " of share " + QuotedName(s)
}

// ended returns a text of another component without its full stop, since a sentence adds its own.
func ended(text string) string { return strings.TrimRight(text, ". ") }

// QuotedName returns a share's name for use in a sentence. Members choose names, so a name with
// unusual characters is quoted and escaped, and cannot pass for a command.
func QuotedName(s *tarnv1.Share) string {
	odd := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-", r)
	}
	if s.GetName() != "" && !strings.ContainsFunc(s.GetName(), odd) {
		return s.GetName()
	}
	return strings.ReplaceAll(strconv.Quote(s.GetName()), "`", `\x60`)
}

// EnumWord returns the name of an enum value in lower case and without its prefix.
func EnumWord(e interface{ String() string }, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(e.String(), prefix))
}
