package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/workflow"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

var previewView = view[*tarnv1.ManagePreview]{
	id: (*tarnv1.ManagePreview).GetDataset,
	detail: []column[*tarnv1.ManagePreview]{
		{"Dataset", (*tarnv1.ManagePreview).GetDataset},
		{"Host", (*tarnv1.ManagePreview).GetHost},
		{"Obstacle", func(p *tarnv1.ManagePreview) string { return p.GetFinding().GetObstacle() }},
		{"Used", func(p *tarnv1.ManagePreview) string { return bytesText(p.GetFinding().GetUsedBytes()) }},
		{"Share size", func(p *tarnv1.ManagePreview) string { return fmt.Sprintf("%d GiB", p.GetFinding().GetSizeGib()) }},
		{"Snapshots", previewSnapshots},
		{"Becomes", previewName},
		{"Mounted now", func(p *tarnv1.ManagePreview) string { return boolText(p.GetFinding().GetMounted()) }},
		{"Open by", func(p *tarnv1.ManagePreview) string { return strings.Join(p.GetFinding().GetOpenBy(), ", ") }},
		{"Path", func(p *tarnv1.ManagePreview) string { return p.GetFinding().GetMountpoint() }},
		{"Switched off", func(p *tarnv1.ManagePreview) string { return strings.Join(p.GetFinding().GetSwitchedOff(), ", ") }},
		{"Off for now", func(p *tarnv1.ManagePreview) string {
			return strings.Join(p.GetFinding().GetSuspendedProperties(), ", ")
		}},
		{"Goes on", resumeText},
	},
}

func previewName(p *tarnv1.ManagePreview) string {
	if p.GetFinding().GetInPlace() {
		return p.GetDataset()
	}
	return p.GetFinding().GetRenamedBelow() + "/<replica id>"
}

func previewSnapshots(p *tarnv1.ManagePreview) string {
	f := p.GetFinding()
	if f.GetSnapshots() == 0 {
		return "none"
	}
	return fmt.Sprintf("%d, the newest %s of %s", f.GetSnapshots(), f.GetNewestSnapshot(), stampText(f.GetNewestCreatedAt()))
}

// resumeText describes from which snapshot replication to an existing copy would resume, and how much
// it would send.
func resumeText(p *tarnv1.ManagePreview) string {
	b := p.GetBase()
	from := fmt.Sprintf("from %s of %s", b.GetBase(), stampText(b.GetBaseCreatedAt()))
	switch b.GetKind() {
	case "":
		return ""
	case "up_to_date":
		return "at once: it has the newest snapshot"
	case "unrelated":
		return "not at all: nothing in common"
	case "diverged":
		from += "; what it has beyond that is kept aside"
	}
	if b.GetEstimateBytes() > 0 {
		from = bytesText(b.GetEstimateBytes()) + " " + from
	}
	return from
}

// printPreview prints the preview of an adoption. It returns err if that is set, and an error if the
// preview has an obstacle.
func (a *app) printPreview(p *tarnv1.ManagePreview, err error) error {
	if err != nil {
		return err
	}
	o := p.GetFinding().GetObstacle()
	// If the dataset does not exist, the table would be empty: print only the obstacle.
	if there := p.GetFinding().GetRenamedBelow() != ""; there || a.Output != "table" {
		if err := previewView.printOne(a, a.stdout, p); err != nil {
			return err
		}
	}
	if o != "" {
		return fail(exitRefused, "%s: %s", p.GetHost(), o)
	}
	return nil
}

// check is the dry run of a replica with a new dataset.
func (c *replicaCreate) check(ctx context.Context, a *app, req *tarnv1.CreateReplicaRequest) error {
	_, err := a.api.Replicas.CheckReplica(ctx, req)
	if err == nil {
		a.PrintResult(req.GetShareId(), "%s can get that replica; nothing was changed", command.Printable(c.Share))
	}
	return err
}

func (c *replicaCreate) preview(ctx context.Context, a *app, shareID string) error {
	p, err := a.api.Replicas.ManageReplicaPreview(ctx, &tarnv1.ManageReplicaPreviewRequest{
		ShareId: shareID, OnlyHost: c.OnlyHost, FromDataset: c.existing, MaxWait: c.wait(),
	})
	return a.printPreview(p, err)
}

// findExisting makes the dataset that has the name of the new copy the one to adopt, if there is one.
func (c *replicaCreate) findExisting(ctx context.Context, a *app, shareID string) error {
	if c.isRepeated(ctx, a) {
		return nil
	}
	s, err := a.share(ctx, shareID)
	switch {
	case err != nil:
		return err
	case c.Into != "" && c.DryRun:
		c.existing, c.Into = c.Into, ""
		return nil
	case c.Into == "" && !s.GetInPlace():
		a.warnOfUnused("max-wait", "--into")
		return nil
	}
	p, err := workflow.DatasetInTheWay(ctx, a.api, &tarnv1.ManageReplicaPreviewRequest{
		ShareId: shareID, OnlyHost: c.OnlyHost, AvailabilityZone: c.AvailabilityZone, FromDataset: c.Into, MaxWait: c.wait(),
	})
	if p == nil {
		return err
	}
	named := c.Into != ""
	c.OnlyHost, c.existing, c.Into = p.GetHost(), p.GetDataset(), ""
	return a.confirmContinuing(ctx, p.GetDataset(), hostpool.Host(p.GetHost()), c.Yes || c.DryRun || named)
}

// isRepeated reports whether the replica of --id exists. It then asks for the dataset that the first request has found.
func (c *replicaCreate) isRepeated(ctx context.Context, a *app) bool {
	if a.keyMinted || c.DryRun {
		return false
	}
	old, err := a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: c.ID})
	if found := old.GetManagedFrom(); found != "" && cmp.Or(c.Into, found) == found {
		c.OnlyHost, c.existing, c.Into = cmp.Or(c.OnlyHost, old.GetHost()), found, ""
	}
	return err == nil
}

// confirmContinuing says that a dataset becomes the copy of an existing share, and asks on a terminal.
func (a *app) confirmContinuing(ctx context.Context, dataset, host string, yes bool) error {
	return a.Announce(ctx, yes, "%s exists, and is taken as the copy on %s. It is sent only what it lacks; its own changes are kept aside.",
		command.Printable(dataset), host)
}
