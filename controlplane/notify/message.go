package notify

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/display"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// These bound a message, and with it the outbox.
const (
	maxListed  = 8 // entries of each list
	maxPerKind = 3
	maxText    = 500 // bytes of a sentence
	maxName    = 100
)

func newMessage(cluster, node string) *tarnv1.Notification {
	return &tarnv1.Notification{Id: uuid.Must(uuid.NewV7()).String(), CreatedAt: timestamppb.Now(), Cluster: cluster, Node: node}
}

// TestMessage returns the message of `tarn notify test`.
func TestMessage(cluster, node string) *tarnv1.Notification {
	m := newMessage(cluster, node)
	m.Test = true
	m.Subject = subjectLine(cluster, "Test message")
	return m
}

// message returns the message about c, cut to its bounds.
func (c changes) message(cluster, node string) *tarnv1.Notification {
	m := newMessage(cluster, node)
	m.Subject = subjectLine(cluster, c.summary())
	m.Failovers = c.failovers[:min(len(c.failovers), maxListed)]
	m.Began, m.Ended, m.Lasting = sample(c.began), sample(c.ended), sample(c.lasting)
	m.Omitted = int32(c.consequences + len(c.failovers) + len(c.began) + len(c.ended) + len(c.lasting) -
		len(m.Failovers) - len(m.Began) - len(m.Ended) - len(m.Lasting))
	return m
}

// sample returns bounded copies of the first problems of each kind.
func sample(all []*tarnv1.Problem) (out []*tarnv1.Problem) {
	perKind := map[tarnv1.ProblemKind]int{}
	for _, p := range all {
		if perKind[p.GetKind()]++; perKind[p.GetKind()] > maxPerKind || len(out) == maxListed {
			continue
		}
		p = proto.CloneOf(p)
		p.Text, p.Resource = line(p.GetText(), maxText), shortResource(p.GetResource())
		out = append(out, p)
	}
	return out
}

func shortResource(r *tarnv1.ProblemResource) *tarnv1.ProblemResource {
	if r == nil {
		return nil
	}
	return &tarnv1.ProblemResource{Kind: r.GetKind(), Id: r.GetId(), Name: line(r.GetName(), maxName), ProjectId: cut(r.GetProjectId(), maxName)}
}

// summary names the two most important things that happened.
func (c changes) summary() string {
	var prefix string
	var parts []string
	if n := len(c.failovers); n == 1 {
		parts = append(parts, headline(c.failovers[0].GetText()))
	} else if n > 1 {
		parts = append(parts, fmt.Sprintf("%d shares failed over, %d may have lost writes", n, c.losses))
	}
	problems, describe := c.began, func(p *tarnv1.Problem) string { return headline(p.GetText()) }
	switch {
	case len(c.failovers)+len(c.began) > 0:
	case len(c.ended) > 0:
		prefix, problems, describe = "Resolved: ", c.ended, label
	default:
		prefix, problems = "Unresolved: ", c.lasting
	}
	rest := len(problems)
	for i, p := range problems {
		if len(parts) < 2 && (i == 0 || p.GetKind() != problems[i-1].GetKind()) {
			parts, rest = append(parts, describe(p)), rest-1
		}
	}
	if rest > 0 {
		parts = append(parts, fmt.Sprintf("%d more", rest))
	}
	return prefix + strings.Join(parts, "; ")
}

var (
	idInParentheses = regexp.MustCompile(` \([0-9a-f-]{36}\)`)
	firstClause     = regexp.MustCompile(`^("(\\.|[^"\\])*"|[^"])*?[:;.] `)
)

// headline returns the first clause of a problem's sentence. Punctuation in a quoted name does not end it.
func headline(text string) string {
	text = idInParentheses.ReplaceAllString(text, "")
	if clause := firstClause.FindString(text); clause != "" {
		text = clause[:len(clause)-2]
	}
	return cut(text, 120)
}

// label names a problem by its kind and resource.
func label(p *tarnv1.Problem) string {
	text := strings.ReplaceAll(kindName(p), "_", " ")
	switch r := p.GetResource(); {
	case r == nil:
		return text + " (all)"
	case r.GetKind() == tarnv1.ResourceKind_RESOURCE_KIND_CLUSTER:
		return text
	case r.GetName() == "":
		return text + " (" + r.GetId() + ")"
	default:
		return text + " (" + quoted(r.GetName()) + ")"
	}
}

func kindName(p *tarnv1.Problem) string {
	return strings.ToLower(strings.TrimPrefix(p.GetKind().String(), "PROBLEM_KIND_"))
}

var plainName = regexp.MustCompile(`^[\pL\pN._#:-]+$`)

// quoted returns a name for use in a sentence. An unusual one is quoted, and cannot pass for a command.
func quoted(name string) string {
	if name = cut(name, maxName); plainName.MatchString(name) {
		return name
	}
	return strings.ReplaceAll(fmt.Sprintf("%q", name), "`", `\x60`)
}

// subjectLine returns a subject that is safe in a header. It breaks up "=?", with which a name could pass
// for an encoded word of RFC 2047.
func subjectLine(cluster, summary string) string {
	tag := "[tarn] "
	if cluster != "tarn" {
		tag = "[tarn " + cluster + "] "
	}
	return strings.ReplaceAll(line(tag+summary, maxText), "=?", "= ?")
}

// bodyOf returns the text of a message.
func bodyOf(m *tarnv1.Notification) string {
	var b strings.Builder
	if m.GetTest() {
		b.WriteString("Notifications reach this receiver. `tarn notify test` has sent this one.\n\n")
	}
	for _, f := range m.GetFailovers() {
		fmt.Fprintf(&b, "failover: %s\n  next: %s\n\n", f.GetText(), f.GetCommand())
	}
	describe := func(prefix string, p *tarnv1.Problem) {
		severity := strings.ToLower(strings.TrimPrefix(p.GetSeverity().String(), "SEVERITY_"))
		fmt.Fprintf(&b, "%s%s: %s\n  next: %s\n  help: tarn runbook %s\n\n", prefix, severity, p.GetText(), display.Command(p), kindName(p))
	}
	for _, p := range m.GetBegan() {
		describe("", p)
	}
	for _, p := range m.GetEnded() {
		fmt.Fprintf(&b, "resolved: %s\n\n", label(p))
	}
	for _, p := range m.GetLasting() {
		describe("still ", p)
	}
	if m.GetOmitted() > 0 {
		fmt.Fprintf(&b, "And %d more. `tarn status` shows the present state.\n\n", m.GetOmitted())
	}
	fmt.Fprintf(&b, "Cluster %s, node %s, %s\n", m.GetCluster(), m.GetNode(), m.GetCreatedAt().AsTime().Format(time.RFC3339))
	return b.String()
}

// line returns text as one line of at most limit bytes, without characters that control its display.
func line(text string, limit int) string {
	return cut(strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			return ' '
		}
		return r
	}, text), limit)
}

// cut shortens text to limit bytes, including an ellipsis.
func cut(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len("…")], "") + "…"
}

func isCritical(p *tarnv1.Problem) bool { return p.GetSeverity() == tarnv1.Severity_SEVERITY_CRITICAL }

// Tell sends one message about problems from a host that has no control plane. Without problems it is a test.
func Tell(ctx context.Context, url, cluster, host string, began, ended []*tarnv1.Problem) error {
	m := TestMessage(cluster, host)
	if len(began)+len(ended) > 0 {
		m = changes{began: began, ended: ended}.message(cluster, host)
	}
	if to, err := ParseURL(url); err == nil && to.Kind == kindHeartbeat {
		return errors.New("a heartbeat carries no message; use mail, ntfy or a webhook")
	}
	return Sender{}.Send(ctx, &raftv1.ReceiverRecord{Url: url}, m)
}
