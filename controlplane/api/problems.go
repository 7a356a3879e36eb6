package api

import (
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
)

// CountProblems returns the problems that an operator would be told now, by kind. It is for the leader.
func CountProblems(cfg Config) []*tarnv1.ProblemCount {
	c := &core{Config: cfg}
	return c.status(cfg.State.View(), gate.Caller{Grant: gate.Operator}).GetProblemCounts()
}

// finding is a problem without its text.
type finding struct {
	kind    tarnv1.ProblemKind
	about   *tarnv1.ProblemResource
	since   *timestamppb.Timestamp
	command string
	code    tarnv1.ReplicaErrorCode
}

func (t *tally) problem(f finding, format string, args ...any) {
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

// known is unset for the zero time.
func known(at time.Time) *timestamppb.Timestamp {
	if at.IsZero() {
		return nil
	}
	return timestamppb.New(at)
}

// quoted is a share's name in a sentence. Members choose names, so any but a plain one is quoted, and
// cannot pass for a command.
func quoted(s *tarnv1.Share) string {
	odd := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-", r)
	}
	if s.GetName() != "" && !strings.ContainsFunc(s.GetName(), odd) {
		return s.GetName()
	}
	return strings.ReplaceAll(strconv.Quote(s.GetName()), "`", `\x60`)
}

// called is a share's name and id in a sentence.
func called(s *tarnv1.Share) string { return quoted(s) + " (" + s.GetId() + ")" }

// word is a status or state as people read it.
func word(e interface{ String() string }, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(e.String(), prefix))
}
