package api

import (
	"fmt"
	"slices"
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/policy"
	"tarn/internal/nearest"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// rules says what is odd about the rules for people: nodes that follow others, and names
// that nobody has.
func (t *tally) rules() {
	p := t.Policies.Policy()
	t.out.RulesHash = p.Hash()
	for _, who := range t.OtherRules() {
		t.problem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_POLICY_MISMATCH, about: t.aboutCluster(), command: "tarn runbook TarnProblem"}, "%s: give all control-plane nodes the same policy.yaml", who)
	}
	for _, text := range unknownNames(t.view, p) {
		t.problem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_POLICY_MISMATCH, about: t.aboutCluster(), command: "tarn user list"}, "the policy names %s", text)
	}
}

// unknownNames are the users and projects of rules that there are not.
func unknownNames(v *raftfsm.View, p *policy.Policy) (all []string) {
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

// A token that was made for longer than tokenWarning is a problem in the last quarter of its life, and in
// its last tokenWarning at the most: a program may depend on it.
const tokenWarning = 14 * 24 * time.Hour

// tokens finds the tokens that end soon: all for operators, their own for others.
func (t *tally) tokens() {
	for u := range t.view.Users() {
		end := u.GetExpiresAt().AsTime()
		life, left := end.Sub(u.GetCreatedAt().AsTime()), end.Sub(t.now)
		warning := min(tokenWarning, life/4)
		if u.GetRevokedAt() != nil || life < tokenWarning || left <= 0 || left > warning || !t.who.IsOperator() && u.GetId() != t.who.Identity.ID {
			continue
		}
		f := finding{
			kind: tarnv1.ProblemKind_PROBLEM_KIND_TOKEN_ENDS, since: known(end.Add(-warning)), command: "tarn user renew " + u.GetId(),
			about: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_USER, Id: u.GetId(), Name: u.GetName(), ProjectId: u.GetProjectId()},
		}
		t.problem(f, "the token of user %s ends at %s: `%s` makes a new one", u.GetName(), end.Format(time.RFC3339), f.command)
	}
}
