package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/compared"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

type replicaVerify struct {
	Replica string        `arg:"" help:"Copy, as id, SHARE/ZONE or SHARE/HOST; or a share, for all of its copies."`
	Last    bool          `help:"Show the last result, and begin no comparison."`
	Timeout time.Duration `help:"How long to wait for each copy." default:"168h"`
}

// Run orders the comparisons, waits for them, and fails unless all copies are equal.
func (c *replicaVerify) Run(ctx context.Context, a *app, api *client.Client) error {
	copies, err := a.copiesOf(ctx, c.Replica)
	if err != nil {
		return err
	}
	var wrong, unknown []error
	var ordered []*tarnv1.Replica
	for _, r := range copies {
		if err := c.order(ctx, api, r); err != nil {
			unknown = append(unknown, fmt.Errorf("%s: %w", a.replicaName(ctx, r.GetId()), err))
		} else {
			ordered = append(ordered, r)
		}
	}
	all := &tarnv1.Verification{}
	for _, r := range ordered {
		name := a.replicaName(ctx, r.GetId())
		found, err := c.await(ctx, a, r.GetId(), name)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if all.Parts = append(all.Parts, found.GetParts()...); err != nil {
			unknown = append(unknown, err)
		} else if err := a.judgeVerification(found, name); command.ExitCode(err) == exitUnavailable {
			unknown = append(unknown, err)
		} else if err != nil {
			wrong = append(wrong, err)
		}
	}
	return cmp.Or(a.PrintPlan(all), a.worstFailure(wrong, unknown))
}

// worstFailure warns of all failures but the one that it returns. The exit code 1 is left to those of wrong data.
func (a *app) worstFailure(wrong, unknown []error) error {
	all := slices.Concat(wrong, unknown)
	if len(all) == 0 {
		return nil
	}
	for _, other := range all[1:] {
		a.Warn(command.ErrorText(other))
	}
	if len(wrong) == 0 && command.ExitCode(all[0]) == exitFailure {
		return fail(exitUnavailable, "%s", command.ErrorText(all[0]))
	}
	return all[0]
}

// copiesOf returns the replica that ref names, or else all copies of the share that it names.
func (a *app) copiesOf(ctx context.Context, ref string) ([]*tarnv1.Replica, error) {
	r, noReplica := a.replica(ctx, ref)
	if code := command.ExitCode(noReplica); code != exitNotFound && code != exitUsage {
		return []*tarnv1.Replica{r}, noReplica
	}
	share, err := a.share(ctx, ref)
	if command.ExitCode(err) == exitNotFound && strings.Contains(ref, "/") {
		err = noReplica
	}
	if err != nil {
		return nil, err
	}
	all, err := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: share.GetId()})
	if err != nil || share.GetMirror() != nil { // the cluster says why a writable share is not compared
		return all[:min(1, len(all))], err
	}
	if all = slices.DeleteFunc(all, func(r *tarnv1.Replica) bool { return r.GetId() == share.GetFencing().GetOwnerReplicaId() }); len(all) == 0 {
		return nil, fail(exitRefused, "share %s has no copy to compare", ref).next("`tarn replica create %s` makes one", display.ShellWord(ref))
	}
	return all, nil
}

func (c *replicaVerify) order(ctx context.Context, api *client.Client, r *tarnv1.Replica) (err error) {
	if !c.Last {
		_, err = api.Replicas.VerifyReplica(ctx, &tarnv1.VerifyReplicaRequest{Id: r.GetId()})
	}
	return err
}

// await returns the verification of a copy once no part will be answered, with the names of the files that differ.
func (c *replicaVerify) await(ctx context.Context, a *app, id, name string) (*tarnv1.Verification, error) {
	if !c.Last {
		a.SetPending("the comparison goes on", "`tarn replica verify "+id+" --last` shows its result")
		err := a.await(ctx, waitFlags{Timeout: c.Timeout}, "comparing "+name, func(ctx context.Context) (progress, error) {
			now, err := a.api.Replicas.GetVerification(ctx, &tarnv1.GetVerificationRequest{Id: id})
			return verificationProgress(now.GetParts()), err
		})
		if err != nil {
			return nil, err
		}
	}
	return a.api.Replicas.GetVerification(ctx, &tarnv1.GetVerificationRequest{Id: id, WithFiles: true})
}

func verificationProgress(parts []*tarnv1.VerifiedPart) progress {
	p, done := progress{text: "waits for its host", fraction: -1}, 0
	var reading *tarnv1.ComparisonProgress
	for _, part := range parts {
		switch now := part.GetProgress(); {
		case !part.GetPending(), part.GetBlocked() != "":
			done++
		case now.GetWaitsFor() != "":
			p.text = display.Comparing(now)
		case now != nil:
			reading = now
		}
	}
	if done == len(parts) {
		return progress{done: true}
	}
	if reading != nil {
		p.text, p.figures = "reading both replicas", ": "+strings.TrimPrefix(display.Comparing(reading), "has read ")
		if reading.GetExpectedBytes() > 0 {
			p.fraction = min(1, float64(reading.GetDoneBytes())/float64(reading.GetExpectedBytes()))
		}
	}
	if len(parts) > 1 {
		p.figures += fmt.Sprintf(" (%d of %d datasets are done)", done, len(parts))
	}
	return p
}

// judgeVerification prints the result of a copy, and returns an error unless all of its parts are equal.
func (a *app) judgeVerification(found *tarnv1.Verification, name string) error {
	var all []*tarnv1.Comparison
	var lines []string
	for _, part := range found.GetParts() {
		all = append(all, part.GetComparison())
		lines = append(lines, findings(part)...)
	}
	worst, id := compared.Worst(all), found.GetParts()[0].GetReplicaId()
	equal := len(lines) == 0
	if equal {
		lines = []string{fmt.Sprintf("%s is equal to the active replica (%s, compared %s)", name, command.Plural(len(all), "dataset"), stampText(worst.GetEqualAt()))}
	}
	if a.ForPeople() {
		fmt.Fprintln(a.stdout, strings.Join(lines, "\n"))
	}
	switch {
	case compared.Damaged(worst):
		return damagedCopy(name, id)
	case worst.GetObstacle().GetSourceUnreadable():
		return fail(exitFailure, "the active replica cannot read all of its data, so %s may be the better one", name).next("see `tarn runbook damaged data`")
	case !equal:
		return fail(exitUnavailable, "%s is not known to be equal", name).next("`tarn replica verify %s` compares it", id)
	}
	return nil
}

func damagedCopy(name, id string) error {
	return fail(exitFailure, "%s is damaged", name).next("`tarn replica mend %s` sends it anew, and keeps the present copy aside", id)
}

// findings returns the lines about a part that is not equal.
func findings(part *tarnv1.VerifiedPart) (lines []string) {
	c, name := part.GetComparison(), command.Printable(part.GetName())
	if compared.Damaged(c) {
		lines = append(lines, name+": "+display.Difference(c))
	}
	for _, file := range part.GetFiles() {
		lines = append(lines, "  "+command.FileWord(file))
	}
	if unnamed := c.GetObjectCount() - int64(len(part.GetFiles())); unnamed > 0 {
		lines = append(lines, fmt.Sprintf("  %d without a name; the inodes begin with %v", unnamed, c.GetObjects()))
	}
	switch {
	case part.GetBlocked() != "":
		lines = append(lines, name+": cannot compare: "+command.Sentence(part.GetBlocked()))
	case part.GetPending():
		lines = append(lines, name+": a comparison has not ended yet")
	case c.GetObstacle() != nil:
		lines = append(lines, name+": cannot compare: "+command.Sentence(c.GetObstacle().GetText()))
	case compared.Damaged(c):
	case c.GetAt() == nil, c.GetUnproven():
		lines = append(lines, name+": it has yet to be compared")
	case part.GetFormerSource():
		lines = append(lines, name+": it was equal to the former active replica at "+stampText(c.GetEqualAt()))
	}
	return lines
}

// foundEqualText returns one line for each copy of a share.
func foundEqualText(s *tarnv1.Share) string {
	var lines []string
	for _, h := range s.GetHistories() {
		if h.GetReplicaId() != s.GetFencing().GetOwnerReplicaId() {
			lines = append(lines, display.PlaceAmong(h, s.GetHistories())+": "+command.Sentence(display.Verified(h.GetComparison())))
		}
	}
	return strings.Join(lines, "\n")
}
