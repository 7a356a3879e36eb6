package problem

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"tarn/controlplane/gate"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// pastable matches the names that a shell passes on unchanged, and that no command takes for a flag.
var pastable = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._/-]*$`)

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
	if s.GetProjectId() == cmp.Or(t.Who.Project, gate.DefaultProject) && !s.GetIsSoftDeleted() && pastable.MatchString(name) && !gate.IsUUID(name) && t.names()[name] == 1 {
		return name
	}
	return s.GetId()
}

// replicaRef is shareRef for a replica: SHARE/HOST for operators, SHARE/ZONE for others, or else its id.
func (t *tally) replicaRef(s *tarnv1.Share, r *tarnv1.Replica) string {
	hostOf := func(r *tarnv1.Replica) string {
		host := hostpool.Host(r.GetHost())
		return host
	}
	place := r.GetAvailabilityZone()
	if t.Who.IsOperator() {
		place = hostOf(r)
	}
	if t.shareRef(s) == s.GetId() || !pastable.MatchString(place) || place == "active" {
		return r.GetId()
	}
	for _, other := range t.View.ReplicasOfShare(s.GetId()) {
		if other.GetId() != r.GetId() && (hostOf(other) == place || other.GetAvailabilityZone() == place) {
			return r.GetId()
		}
	}
	return s.GetName() + "/" + place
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
