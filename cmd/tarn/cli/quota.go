package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"text/tabwriter"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type quotaCmd struct {
	Show  quotaShow  `cmd:"" help:"Show limits and usage."`
	Set   quotaSet   `cmd:"" help:"Set limits; operators only."`
	Reset quotaReset `cmd:"" help:"Reset the limits to the defaults; operators only."`
}

type quotaTarget struct {
	ProjectID string `arg:"" optional:"" name:"project" help:"Project id, or 'defaults' for the default limits. Defaults to your own project."`
	User      string `help:"Select the quota of this user in the project."`
	ShareType string `help:"Select the quota for this share type."`
}

func (t *quotaTarget) request(ctx context.Context, a *app) (*tarnv1.GetQuotaRequest, error) {
	id, err := optionalID(ctx, t.ShareType, a.shareType)
	return &tarnv1.GetQuotaRequest{ProjectId: t.ProjectID, UserId: t.User, ShareTypeId: id}, err
}

type quotaShow struct {
	quotaTarget
	watchFlags
}

func (c *quotaShow) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		set, err := api.Quotas.GetQuota(ctx, req)
		if err != nil {
			return err
		}
		return a.printQuotaSet(w, set)
	})
}

func (a *app) printQuotaSet(w io.Writer, set *tarnv1.QuotaSet) error {
	if a.Output != "table" {
		return a.PrintMachine(w, set)
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "LIMIT OF\tLIMIT\tIN USE")
	for _, key := range slices.Sorted(maps.Keys(set.GetQuotas())) {
		q := set.GetQuotas()[key]
		limit := strconv.FormatInt(q.GetLimit(), 10)
		if q.GetLimit() < 0 {
			limit = "unlimited"
		}
		fmt.Fprintf(tw, "%s\t%s\t%d\n", key, limit, q.GetInUse())
	}
	return tw.Flush()
}

type quotaSet struct {
	quotaTarget
	Shares            *int64 `help:"Maximum number of shares. For every limit, -1 means unlimited."`
	Gigabytes         *gib   `help:"Maximum total size of shares, such as 10 (GiB), 500G or 2T."`
	Snapshots         *int64 `help:"Maximum number of snapshots."`
	SnapshotGigabytes *gib   `help:"Maximum total size of snapshots."`
	ShareReplicas     *int64 `help:"Maximum number of replicas."`
	ReplicaGigabytes  *gib   `help:"Maximum total size of replicas."`
	PerShareGigabytes *gib   `help:"Maximum size of one share."`
}

func (c *quotaSet) limits() map[string]int64 {
	given := map[string]*int64{
		"shares": c.Shares, "gigabytes": (*int64)(c.Gigabytes), "snapshots": c.Snapshots,
		"snapshot_gigabytes": (*int64)(c.SnapshotGigabytes), "share_replicas": c.ShareReplicas,
		"replica_gigabytes": (*int64)(c.ReplicaGigabytes), "per_share_gigabytes": (*int64)(c.PerShareGigabytes),
	}
	limits := map[string]int64{}
	for key, value := range given {
		if value != nil {
			limits[key] = *value
		}
	}
	return limits
}

func (c *quotaSet) Run(ctx context.Context, a *app, api *client.Client) error {
	limits := c.limits()
	if len(limits) == 0 {
		return usage("nothing to set").next("give at least one limit; see tarn quota set --help")
	}
	target, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	project := target.GetProjectId()
	switch project {
	case "":
		project = cmp.Or(a.Project, "default")
	case "defaults":
		project = ""
	}
	set, err := api.Quotas.UpdateQuota(ctx, &tarnv1.QuotaLimits{
		ProjectId: project, UserId: target.GetUserId(), ShareTypeId: target.GetShareTypeId(), Limits: limits,
	})
	if err != nil {
		return err
	}
	return a.printQuotaSet(a.stdout, set)
}

type quotaReset struct{ quotaTarget }

func (c *quotaReset) Run(ctx context.Context, a *app, api *client.Client) error {
	req, err := c.request(ctx, a)
	if err != nil {
		return err
	}
	if _, err := api.Quotas.ResetQuota(ctx, req); err != nil {
		return err
	}
	a.PrintResult(req.GetProjectId(), "quota reset to the defaults")
	return nil
}
