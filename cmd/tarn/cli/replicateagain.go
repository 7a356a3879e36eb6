package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/workflow"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// planAgain prints the plan for a dataset that is a share already, and asks if a copy or its history is at risk.
func (c *replicateCmd) planAgain(ctx context.Context, a *app, req *tarnv1.ReplicateDatasetRequest, s *tarnv1.Share) error {
	all, err := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: s.GetId()})
	if err != nil {
		return err
	}
	there := replicaAt(all, req.GetToHost())
	if err := cmp.Or(c.checkAgainst(s, there), c.checkOneInstant(ctx, a, s)); err != nil {
		return err
	}
	verb := "gets"
	if there != nil {
		verb = "has"
	}
	fmt.Fprintf(a.stderr, "%s on %s has become share %s already, and %s its copy on %s\n",
		c.Dataset, req.GetFromHost(), command.Printable(nameOf(s)), verb, c.To)
	c.printChanges(a.stderr, req)
	a.printUncopied(ctx, a.stderr, s, c.To)
	if there == nil {
		a.printOffersOfShare(ctx, s.GetId(), c.To)
	}
	if there != nil {
		a.warnOfUnused("no-history", "a new copy")
	} else if c.NoHistory || c.KeepCopy != "" || c.offsite {
		fmt.Fprintln(a.stderr, "not copied: the states that --no-history or the copy's own policy leave out; `tarn history` shows the replicas of each state")
	}
	place := &tarnv1.CreateReplicaRequest{ShareId: s.GetId(), OnlyHost: req.GetToHost(), FromDataset: cmp.Or(c.Into, req.GetInto())}
	if place.Metadata = c.accepting(nil); there == nil {
		if err := a.checkEncryption(ctx, place); err != nil {
			return err
		}
	}
	if found := req.GetCopy(); there == nil && c.Copy == "" && found != "" && found != workflow.NoCopy {
		if err := a.confirmContinuing(ctx, found, hostpool.Host(req.GetToHost()), c.Yes || c.DryRun); err != nil {
			return err
		}
	}
	return c.confirmPolicy(ctx, a, s, req.GetKeep())
}

// replicaAt returns the replica at HOST or HOST#POOL, or nil.
func replicaAt(all []*tarnv1.Replica, place string) *tarnv1.Replica {
	for _, r := range all {
		if display.IsAt(r, place) {
			return r
		}
	}
	return nil
}

// checkAgainst refuses the flags that only an adoption uses, unless the share is as they say. there is its copy, or nil.
func (c *replicateCmd) checkAgainst(s *tarnv1.Share, there *tarnv1.Replica) error {
	name := shellWord(command.Printable(nameOf(s)))
	is := c.Dataset + " is the share " + name + " already"
	switch {
	case c.Name != "" && c.Name != s.GetName():
		return fail(exitRefused, "%s", is).next("leave --name out; `tarn share set %s --name %s` renames it", name, shellWord(c.Name))
	case c.Type != "" && c.Type != s.GetShareTypeName() && c.Type != s.GetShareTypeId():
		return fail(exitRefused, "%s, of type %s", is, s.GetShareTypeName()).next("leave --type out; `tarn share set %s --spec KEY=VALUE` changes an extra spec", name)
	case c.OwnPaths && (s.GetPath() != "" || s.GetTree() != nil && !s.GetTree().GetOwnPaths()):
		return fail(exitRefused, "%s, whose replicas all have the same path", is).next("leave --own-paths out")
	case c.Into != "" && there != nil && datasetOf(there) != "" && datasetOf(there) != c.Into:
		return fail(exitRefused, "%s, and its copy there is %s", is, datasetOf(there)).next("leave --into out")
	case there != nil && !slices.Contains([]string{"", workflow.NoCopy, datasetOf(there), there.GetManagedFrom()}, c.Copy):
		return fail(exitRefused, "%s, and has another copy there than %s", is, c.Copy).next("leave --copy out")
	}
	for _, pattern := range c.Exclude {
		if below := strings.TrimPrefix(strings.TrimSuffix(pattern, "/"), c.Dataset+"/"); !slices.Contains(s.GetTree().GetExclude(), below) {
			return fail(exitRefused, "%s, which does not exclude %s", is, pattern).
				next("leave that --exclude out; `zfs set tarn:exclude=on DATASET` takes a dataset out of all copies")
		}
	}
	return nil
}

// checkOneInstant returns the refusal that --one-instant would get for an existing share.
func (c *replicateCmd) checkOneInstant(ctx context.Context, a *app, s *tarnv1.Share) error {
	if !c.OneInstant || extraspec.OneInstant(s.GetExtraSpecs()) {
		return nil
	}
	trial := &tarnv1.SetShareSpecsRequest{Id: s.GetId(), ExtraSpecs: map[string]string{extraspec.OneInstantKey: "true"}, DryRun: true}
	answer, err := a.api.Shares.SetShareSpecs(ctx, trial)
	if obstacles := answer.GetChange().GetObstacles(); len(obstacles) > 0 {
		return fail(exitRefused, "--one-instant: %s", obstacles[0].GetRule())
	}
	return err
}

// printChanges prints the changes that the request makes to an existing share, besides its copy.
func (c *replicateCmd) printChanges(w io.Writer, req *tarnv1.ReplicateDatasetRequest) {
	if len(req.GetAllow()) > 0 {
		fmt.Fprintf(w, "  these NFS clients may write: %s\n", strings.Join(req.GetAllow(), ", "))
	}
	for _, flags := range flagsOf(req.GetAccess()) {
		fmt.Fprintf(w, "  beside its present access rules it gets: %s\n", flags)
	}
	if req.GetKeep() != "" {
		fmt.Fprintf(w, "  it keeps %s\n", policyText(req.GetKeep()))
	}
	if req.GetKeepCopy() != "" {
		fmt.Fprintf(w, "  its copy keeps %s\n", policyText(req.GetKeepCopy()))
	}
	if c.OneInstant {
		fmt.Fprintln(w, "  after a forced failover all members go on from one instant")
	}
}

// confirmPolicy is confirmLoss for a share that exists already.
func (c *replicateCmd) confirmPolicy(ctx context.Context, a *app, s *tarnv1.Share, policy string) error {
	if policy == "" {
		return nil
	}
	req := &tarnv1.SetShareSpecsRequest{Id: s.GetId(), ExtraSpecs: map[string]string{extraspec.KeepKey: policy}, DryRun: c.DryRun}
	return a.confirmSpecs(ctx, req, keepFlags{YesFlag: c.YesFlag})
}
