package problem

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/policy"
	"tarn/internal/display"
	"tarn/internal/nearest"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkPolicy finds problems with the authorization policy: nodes that use a different one, and names
// in it that do not exist.
func (t *tally) checkPolicy() {
	p := t.Rules
	t.out.RulesHash = p.Hash()
	for _, who := range t.OtherRules {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_POLICY_MISMATCH, about: t.aboutCluster(), command: "tarn runbook TarnProblem"},
			"the nodes do not agree on who may do what: %s. Give all control-plane nodes the same policy.yaml.", who)
	}
	for _, text := range UnknownNames(t.View, p) {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_POLICY_MISMATCH, about: t.aboutCluster(), command: "tarn user list"},
			"a rule of policy.yaml has no effect: it names %s Correct the name, or remove the rule.", strings.Replace(text+".", "?.", "?", 1))
	}
}

// UnknownNames returns a description of each user and project that the policy mentions but that does
// not exist.
func UnknownNames(v *raftfsm.View, p *policy.Policy) (all []string) {
	names := p.Names()
	if len(names.Users)+len(names.Projects) == 0 {
		return nil
	}
	var users []string
	for u := range v.Users() {
		if u.GetRevokedAt() == nil && !u.GetFormerName() && u.GetName() != "" {
			users = append(users, u.GetName())
		}
	}
	projects := append(v.Projects(), gate.DefaultProject)
	for name := range names.Users {
		if !gate.IsUUID(name) && !slices.Contains(users, name) {
			all = append(all, fmt.Sprintf("user %q, who does not exist%s", name, nearest.Question(name, users)))
		}
	}
	for name := range names.Projects {
		if !slices.Contains(projects, name) {
			all = append(all, fmt.Sprintf("project %q, and nothing is in it%s", name, nearest.Question(name, projects)))
		}
	}
	slices.Sort(all)
	return all
}

// checkTokens finds the user tokens that expire soon, or have just expired. Operators see all of them, others only their
// own.
func (t *tally) checkTokens() {
	for u := range t.View.Users() {
		end := u.GetExpiresAt().AsTime()
		life, left := cmp.Or(u.GetTtl().AsDuration(), end.Sub(u.GetCreatedAt().AsTime())), end.Sub(t.now)
		warning := min(TokenWarning, life/4)
		if u.GetRevokedAt() != nil || life < TokenWarning || left <= -warning || left > warning || !t.Who.IsOperator() && u.GetId() != t.Who.Identity.ID {
			continue
		}
		f := finding{
			kind: tarnv1.ProblemKind_PROBLEM_KIND_TOKEN_ENDS, since: timestampOrNil(end.Add(-warning)), command: "tarn user renew " + u.GetId(),
			about: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_USER, Id: u.GetId(), Name: u.GetName(), ProjectId: u.GetProjectId()},
		}
		renew := "tarn user renew " + display.ShellWord(u.GetName())
		if left <= 0 {
			t.addProblem(f, "the token of user %s ended at %s: programs that use it are refused. Run `%s`, or revoke the user.", u.GetName(), end.Format(time.RFC3339), renew)
			continue
		}
		t.addProblem(f, "the token of user %s ends at %s: programs that use it will be refused. Run `%s` to make a new one; --overlap keeps the old one meanwhile.", u.GetName(), end.Format(time.RFC3339), renew)
	}
}
