package api

import (
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// CountProblems returns the number of problems of each kind, as GetStatus would show them to an
// operator. Call it on the leader only.
func CountProblems(cfg Config) []*tarnv1.ProblemCount {
	c := &core{Config: cfg}
	return c.status(cfg.State.View(), gate.Caller{Grant: gate.Operator}).GetProblemCounts()
}

// AllProblems returns every problem that GetStatus would count for an operator, the most important
// first. Call it on the leader only.
func AllProblems(cfg Config, v *raftfsm.View) []*tarnv1.Problem {
	t := (&core{Config: cfg}).newTally(v, gate.Caller{Grant: gate.Operator})
	t.problems.Unlimited = true
	t.checkAll()
	return t.problems.All()
}

// LeaderProblems returns the problem NO_LEADER if GetStatus on this node would show it to an operator.
func LeaderProblems(cfg Config, v *raftfsm.View) []*tarnv1.Problem {
	t := (&core{Config: cfg}).newTally(v, gate.Caller{Grant: gate.Operator})
	t.out.Node, _ = t.Quorum.Node() // nil while the node is stopping
	t.checkLeader()
	return t.problems.All()
}

// finding is a problem without its text.
type finding struct {
	kind    tarnv1.ProblemKind
	about   *tarnv1.ProblemResource
	since   *timestamppb.Timestamp
	command string
	code    tarnv1.ReplicaErrorCode
}

func (t *tally) addProblem(f finding, format string, args ...any) {
	if once := (groupProblem{t.group, f.kind}); t.group != "" {
		if t.told[once] {
			return
		}
		t.told[once] = true
	}
	t.problems.Add(&tarnv1.Problem{Kind: f.kind, Resource: f.about, Since: f.since, Command: f.command, ErrorCode: f.code}, format, args...)
}

func (t *tally) aboutCluster() *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_CLUSTER, Id: t.ClusterID}
}

func aboutNode(id, name string) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_NODE, Id: id, Name: name}
}

func aboutHost(h *tarnv1.Host) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_HOST, Id: h.GetId(), Name: h.GetName()}
}

func aboutShare(s *tarnv1.Share) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_SHARE, Id: s.GetId(), Name: s.GetName(), ProjectId: s.GetProjectId()}
}

func aboutReplica(s *tarnv1.Share, r *tarnv1.Replica) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_REPLICA, Id: r.GetId(), Name: s.GetName(), ProjectId: s.GetProjectId()}
}

// timestampOrNil converts at to a Timestamp, and the zero time to nil.
func timestampOrNil(at time.Time) *timestamppb.Timestamp {
	if at.IsZero() {
		return nil
	}
	return timestamppb.New(at)
}

// quotedName returns a share's name for use in a sentence. Members choose names, so a name with
// unusual characters is quoted and escaped, and cannot pass for a command.
func quotedName(s *tarnv1.Share) string {
	odd := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-", r)
	}
	if s.GetName() != "" && !strings.ContainsFunc(s.GetName(), odd) {
		return s.GetName()
	}
	return strings.ReplaceAll(strconv.Quote(s.GetName()), "`", `\x60`)
}

// enumWord returns the name of an enum value in lower case and without its prefix.
func enumWord(e interface{ String() string }, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(e.String(), prefix))
}
