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

// progressEvery is the number of shares between two progress updates.
const progressEvery = 50

type shareTypeApply struct {
	Type   string `arg:"" help:"Name or id of the share type."`
	DryRun bool   `help:"Print the changes for each share, and change nothing."`
	Reset  bool   `help:"Also discard the extra specs that were set on individual shares."`
}

func (c *shareTypeApply) Run(ctx context.Context, a *app, api *client.Client) error {
	shares := 0
	changes, err := collect(ctx, pageFlags{}, func(ctx context.Context, limit int32, token string) ([]*tarnv1.ShareSpecsChange, string, error) {
		p, err := api.ShareTypes.ApplyShareTypePreview(ctx, &tarnv1.ApplyShareTypePreviewRequest{
			Id: c.Type, Limit: limit, PageToken: token, ResetAll: c.Reset,
		})
		shares = int(p.GetShares())
		return p.GetChanges(), p.GetNextPageToken(), err
	})
	if err != nil {
		return err
	}
	changed, refused, err := c.applyEach(ctx, a, changes)
	if err != nil {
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

// applyEach changes the shares one at a time, so that a refused share does not block the others. If it
// is interrupted, repeating the command continues with the remaining shares.
func (c *shareTypeApply) applyEach(ctx context.Context, a *app, changes []*tarnv1.ShareSpecsChange) (changed, refused int, err error) {
	if c.DryRun && a.Output != "table" {
		err = a.PrintMachine(a.stdout, asMessages(changes))
	}
	var alike changeGroups
	defer func() { alike.print(a) }()
	meter := newMeter(a, "share type "+c.Type)
	defer meter.end()
	for i, change := range changes {
		todo := len(change.GetChanges()) > 0 && len(change.GetObstacles()) == 0
		if todo && !c.DryRun {
			change, err = a.applyType(ctx, change, c.Reset)
		}
		if err != nil {
			return changed, refused, err
		}
		switch {
		case len(change.GetObstacles()) > 0:
			refused++
		case todo:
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
		if n := i + 1; !c.DryRun && (n%progressEvery == 0 || n == len(changes) && n > progressEvery) {
			meter.show(progress{text: fmt.Sprintf("%d of %d shares", n, len(changes)), fraction: float64(n) / float64(len(changes))})
		}
	}
	return changed, refused, nil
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

// applyType sets one share's extra specs to those of its type. A refusal or a deleted share is
// returned as an obstacle in the change, not as an error.
func (a *app) applyType(ctx context.Context, change *tarnv1.ShareSpecsChange, reset bool) (*tarnv1.ShareSpecsChange, error) {
	answer, err := a.api.Shares.SetShareSpecs(ctx, &tarnv1.SetShareSpecsRequest{Id: change.GetShareId(), FollowType: true, ResetAll: reset})
	switch command.ExitCode(err) {
	case exitRefused, exitNotFound:
		change.Changes, change.Obstacles = nil, []*tarnv1.FieldViolation{{Rule: command.ErrorText(err)}}
		return change, nil
	}
	if err != nil {
		return nil, err
	}
	if answer.GetChange() != nil {
		change = answer.GetChange()
	}
	return change, nil
}

func followResult(c *tarnv1.ShareSpecsChange) string {
	if o := c.GetObstacles(); len(o) > 0 {
		return "cannot follow its type: " + o[0].GetRule()
	}
	return "follows its type"
}
