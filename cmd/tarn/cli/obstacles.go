package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"tarn/cmd/tarn/command"
	tarnv1 "tarn/proto/tarn/v1"
)

// A command that waits asks for the cluster's problems every obstacleInterval, and shows maxObstacles new ones at a time.
const (
	obstacleInterval = 20 * time.Second
	maxObstacles     = 3
)

// blockingKinds are the problems that stop work, besides the errors of replicas.
var blockingKinds = []tarnv1.ProblemKind{
	tarnv1.ProblemKind_PROBLEM_KIND_ZONE_DOWN, tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN, tarnv1.ProblemKind_PROBLEM_KIND_HOST_REFUSED,
	tarnv1.ProblemKind_PROBLEM_KIND_POOL_UNHEALTHY, tarnv1.ProblemKind_PROBLEM_KIND_SPACE_SHORT, tarnv1.ProblemKind_PROBLEM_KIND_SHARE_ERROR,
	tarnv1.ProblemKind_PROBLEM_KIND_ACCESS_RULE_FAILED, tarnv1.ProblemKind_PROBLEM_KIND_SNAPSHOT_FAILED, tarnv1.ProblemKind_PROBLEM_KIND_PURGE_FAILED,
	tarnv1.ProblemKind_PROBLEM_KIND_GOSSIP_KEY_FAILED, tarnv1.ProblemKind_PROBLEM_KIND_CONSENT_AWAITED, tarnv1.ProblemKind_PROBLEM_KIND_UNKNOWN_REPLICAS,
}

// obstacles finds the problems that may hold a command up, with their remedies.
type obstacles struct {
	looked time.Time
	told   []string
}

// news returns a line for each of the newest such problems that it has not returned before.
func (o *obstacles) news(ctx context.Context, a *app) (lines []string) {
	if a.api == nil || time.Since(o.looked) < obstacleInterval {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, obstacleInterval/2)
	defer cancel()
	status, _ := (&statusCmd{}).fetchStatus(ctx, a.api) // the command's own calls report an error
	o.looked = time.Now()
	for _, line := range o.among(status.GetProblemDetails()) {
		lines = append(lines, a.inScope(line))
	}
	return lines
}

func (o *obstacles) among(all []*tarnv1.Problem) (lines []string) {
	slices.SortStableFunc(all, func(a, b *tarnv1.Problem) int { return b.GetSince().AsTime().Compare(a.GetSince().AsTime()) })
	for _, p := range all {
		key := fmt.Sprint(p.GetKind(), p.GetErrorCode(), p.GetResource().GetId())
		if (p.GetErrorCode() != 0 || slices.Contains(blockingKinds, p.GetKind())) && len(lines) < maxObstacles && !slices.Contains(o.told, key) {
			o.told, lines = append(o.told, key), append(lines, "meanwhile: "+command.Sentence(p.GetText()))
		}
	}
	return lines
}

func withoutNumbers(text string) string {
	return strings.Join(strings.FieldsFunc(text, unicode.IsDigit), "")
}
