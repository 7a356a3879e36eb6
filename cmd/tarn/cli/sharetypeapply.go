package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// sharesPerCall is the number of shares that one ApplyShareType call examines.
const sharesPerCall = 50

type shareTypeApply struct {
	command.YesFlag
	Type   string `arg:"" help:"Name or id of the share type."`
	DryRun bool   `help:"Print the changes for each share, and change nothing."`
	Reset  bool   `help:"Also discard the extra specs that were set on individual shares."`
}

func (c *shareTypeApply) Run(ctx context.Context, a *app, api *client.Client) error {
	if err := c.confirm(ctx, a, api); err != nil {
		return err
	}
	changes, shares, err := c.changes(ctx, a, api)
	if err != nil && c.DryRun {
		return err
	}
	changed, refused, unprinted := c.print(a, changes) // after an error too: the earlier pages are applied
	if err := cmp.Or(err, unprinted); err != nil {
		return err
	}
	done := "changed"
	if c.DryRun {
		done = "would change"
	}
	fmt.Fprintf(a.stderr, "%d of %d shares of type %s %s, %d cannot\n", changed, shares, c.Type, done, refused)
	if refused > 0 {
		return fail(exitRefused, "%d shares cannot follow their type", refused).
			next("do what the lines above say, or keep a share as it is: tarn share set SHARE --spec KEY=VALUE")
	}
	return nil
}

// confirm is confirmLoss for the shares whose retention policy changes. In a dry run it only prints.
func (c *shareTypeApply) confirm(ctx context.Context, a *app, api *client.Client) error {
	trial := *c
	trial.DryRun = true
	changes, _, err := trial.changes(ctx, a, api)
	if err != nil {
		return err
	}
	meter := newMeter(a, "counting snapshots")
	var loss historyLoss
	for i, change := range changes {
		if loss.addChange(ctx, a, change, false); loss.replicas > sharesPerCall {
			meter.show(progress{text: fmt.Sprintf("%d of %d shares", i, len(changes)), fraction: float64(i) / float64(len(changes))})
		}
	}
	meter.end()
	return a.confirmLoss(ctx, loss, keepFlags{Yes: c.Yes || c.DryRun})
}

// changes applies or previews the type page by page, and returns the changes and the number of its
// shares. If it is interrupted, repeating the command continues with the remaining shares.
func (c *shareTypeApply) changes(ctx context.Context, a *app, api *client.Client) (all []*tarnv1.ShareSpecsChange, shares int, _ error) {
	meter := newMeter(a, "share type "+c.Type)
	defer meter.end()
	req, call := &tarnv1.ApplyShareTypePreviewRequest{Id: c.Type, ResetAll: c.Reset}, api.ShareTypes.ApplyShareTypePreview
	if !c.DryRun {
		req.Limit, call = sharesPerCall, api.ShareTypes.ApplyShareType
	}
	examined := 0
	for page, err := range client.Pages(ctx, call, req) {
		all, shares = append(all, page.GetChanges()...), int(page.GetShares())
		if err != nil {
			return all, shares, err
		}
		examined = min(examined+sharesPerCall, shares)
		if !c.DryRun && shares > sharesPerCall {
			meter.show(progress{text: fmt.Sprintf("%d of %d shares", examined, shares), fraction: float64(examined) / float64(shares)})
		}
	}
	return all, shares, nil
}

// print prints the changes, and counts the shares that have one and those that have an obstacle.
func (c *shareTypeApply) print(a *app, changes []*tarnv1.ShareSpecsChange) (changed, refused int, err error) {
	if c.DryRun && a.Output != "table" {
		err = a.PrintMachine(a.stdout, asMessages(changes))
	}
	var alike changeGroups
	for _, change := range changes {
		switch {
		case len(change.GetObstacles()) > 0:
			refused++
		case len(change.GetChanges()) > 0:
			changed++
		}
		switch {
		case a.Quiet:
			fmt.Fprintln(a.stdout, change.GetShareId())
		case a.Output == "table":
			alike.add(change)
		case !c.DryRun:
			a.PrintResult(change.GetShareId(), "%s", followResult(change))
		}
	}
	alike.print(a)
	return changed, refused, err
}

// changeGroups groups shares whose changes have the same description, which keeps the output short for
// thousands of shares.
type changeGroups []*changeGroup

type changeGroup struct {
	text   string
	shares []string
}

func (g *changeGroups) add(c *tarnv1.ShareSpecsChange) {
	name, text := command.Printable(cmp.Or(c.GetShareName(), c.GetShareId())), changeText(c)
	for _, group := range *g {
		if group.text == text {
			group.shares = append(group.shares, name)
			return
		}
	}
	*g = append(*g, &changeGroup{text, []string{name}})
}

// shownShares is the most share names that are printed for one group.
const shownShares = 10

func (g changeGroups) print(a *app) {
	for _, group := range g {
		names := strings.Join(group.shares[:min(len(group.shares), shownShares)], ", ")
		if more := len(group.shares) - shownShares; more > 0 {
			names += fmt.Sprintf(" and %d more", more)
		}
		fmt.Fprintf(a.stdout, "%s\n%s", names, group.text)
	}
}

func followResult(c *tarnv1.ShareSpecsChange) string {
	if o := c.GetObstacles(); len(o) > 0 {
		return "cannot follow its type: " + o[0].GetRule()
	}
	return "follows its type"
}
