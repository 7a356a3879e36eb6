package manila

import (
	"context"
	"fmt"
	"net/http"

	tarnv1 "tarn/proto/tarn/v1"
)

func quotaRoutes() []route {
	sets := withOldPath("os-quota-sets", "quota-sets",
		route{"GET quota-sets/*", since(7), showQuota(quotaSet)},
		route{"GET quota-sets/*/defaults", since(7), showDefaults("quota_set")},
		route{"PUT quota-sets/*", since(7), func(ctx context.Context, c *call) (reply, error) {
			scope, err := quotaScope(ctx, c)
			if err != nil {
				return reply{}, err
			}
			return updateQuota(ctx, c, "quota_set", scope)
		}},
		route{"DELETE quota-sets/*", since(7), resetQuota},
		route{"GET quota-sets/*/detail", since(25), showQuota(quotaDetail)},
	)
	return append(sets, withOldPath("os-quota-class-sets", "quota-class-sets",
		route{"GET quota-class-sets/*", since(7), onlyDefaultClass(showDefaults("quota_class_set"))},
		route{"PUT quota-class-sets/*", since(7), onlyDefaultClass(func(ctx context.Context, c *call) (reply, error) {
			return updateQuota(ctx, c, "quota_class_set", &tarnv1.GetQuotaRequest{ProjectId: classDefaults})
		})},
	)...)
}

// classDefaults is the project id that selects the default limits in tarn.v1.
const classDefaults = "defaults"

// quotaKeys lists Manila's quotas with their names in GET /limits. Resources that tarn does not count
// have the limit 0.
var quotaKeys = []struct {
	name  string
	since int
	total string
	// totalSince is the first microversion that shows the quota in GET /limits.
	totalSince int
}{
	{"shares", 0, "Shares", 0},
	{"gigabytes", 0, "ShareGigabytes", 0},
	{"snapshots", 0, "ShareSnapshots", 0},
	{"snapshot_gigabytes", 0, "SnapshotGigabytes", 0},
	{"share_networks", 0, "ShareNetworks", 0},
	{"share_groups", 40, "ShareGroups", 58},
	{"share_group_snapshots", 40, "ShareGroupSnapshots", 58},
	{"share_replicas", 53, "ShareReplicas", 53},
	{"replica_gigabytes", 53, "ReplicaGigabytes", 53},
	{"per_share_gigabytes", 62, "", 0},
	{"backups", 80, "ShareBackups", 80},
	{"backup_gigabytes", 80, "BackupGigabytes", 80},
	{"encryption_keys", 90, "", 0},
}

type quotas = *tarnv1.QuotaSet

var (
	quotaSet    = quotaView(func(u *tarnv1.QuotaUsage) any { return u.GetLimit() })
	quotaDetail = quotaView(func(u *tarnv1.QuotaUsage) any {
		return map[string]int64{"limit": u.GetLimit(), "in_use": u.GetInUse(), "reserved": 0}
	})
)

func quotaView(value func(*tarnv1.QuotaUsage) any) view[quotas] {
	v := view[quotas]{{name: "id", of: func(c *call, _ quotas) any { return c.vars[0] }}}
	for _, k := range quotaKeys {
		v = append(v, field[quotas]{name: k.name, span: since(k.since), of: func(_ *call, q quotas) any { return value(q.GetQuotas()[k.name]) }})
	}
	return v
}

// quotaScope returns the scope of a quota request: a project, or a user or share type within it.
func quotaScope(ctx context.Context, c *call) (*tarnv1.GetQuotaRequest, error) {
	scope := &tarnv1.GetQuotaRequest{ProjectId: c.vars[0], UserId: c.query.Get("user_id")}
	ref := c.query.Get("share_type")
	if ref == "" {
		return scope, nil
	}
	if c.version < 39 {
		return nil, refuse(http.StatusBadRequest, "Quotas of share types exist since version 2.39.")
	}
	kind, err := c.api.types.GetShareType(ctx, &tarnv1.GetRequest{Id: ref})
	scope.ShareTypeId = kind.GetId()
	return scope, err
}

func showQuota(v view[quotas]) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		scope, err := quotaScope(ctx, c)
		if err != nil {
			return reply{}, err
		}
		q, err := c.api.quotas.GetQuota(ctx, scope)
		if scope.GetShareTypeId() != "" {
			return replyOne(c, http.StatusOK, "quota_set", v.without("share_groups").without("share_group_snapshots"), q, err)
		}
		return replyOne(c, http.StatusOK, "quota_set", v, q, err)
	}
}

func showDefaults(key string) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		q, err := c.api.quotas.GetQuota(ctx, &tarnv1.GetQuotaRequest{ProjectId: classDefaults})
		return replyOne(c, http.StatusOK, key, quotaSet, q, err)
	}
}

// onlyDefaultClass wraps run so that every quota class other than "default" is a 404. tarn has no
// other classes.
func onlyDefaultClass(run func(context.Context, *call) (reply, error)) func(context.Context, *call) (reply, error) {
	return func(ctx context.Context, c *call) (reply, error) {
		if c.vars[0] != "default" {
			return reply{}, refuse(http.StatusNotFound, "Quota class %s could not be found: there is only default.", c.vars[0])
		}
		return run(ctx, c)
	}
}

func updateQuota(ctx context.Context, c *call, key string, scope *tarnv1.GetQuotaRequest) (reply, error) {
	fields, err := c.fields()
	if err != nil {
		return reply{}, err
	}
	now, err := c.api.quotas.GetQuota(ctx, scope)
	if err != nil {
		return reply{}, err
	}
	inner, _ := fields[key].(map[string]any)
	o := &object{fields: inner}
	force, _ := parseBool(fmt.Sprint(inner["force"]))
	limits, err := o.limits(c, now)
	if err != nil {
		return reply{}, err
	}
	q, err := c.api.quotas.UpdateQuota(ctx, &tarnv1.QuotaLimits{
		ProjectId: scope.GetProjectId(), UserId: scope.GetUserId(), ShareTypeId: scope.GetShareTypeId(), Limits: limits, Force: force,
	})
	return replyOne(c, http.StatusOK, key, quotaSet, q, err)
}

// limits returns the request's values for the quotas that tarn counts. Other quotas are accepted only
// with the value 0, because some clients send back all quotas.
func (o *object) limits(c *call, now quotas) (map[string]int64, error) {
	out := map[string]int64{}
	for _, k := range quotaKeys {
		value := o.number(k.name)
		_, counted := now.GetQuotas()[k.name]
		switch {
		case !o.has(k.name):
		case c.version < k.since:
			o.fail(k.name, "this version does not have it")
		case counted:
			out[k.name] = value
		case value != 0:
			o.fail(k.name, "it is 0, as there are none")
		}
		delete(o.fields, k.name)
	}
	for _, other := range []string{"id", "tenant_id", "class_name", "share_type", "force"} {
		delete(o.fields, other)
	}
	for _, key := range keysOf(o.fields) {
		o.fail(key, "there is no such quota")
	}
	if o.err == nil && len(out) == 0 {
		return nil, refuse(http.StatusBadRequest, "Must supply at least one quota field to update.")
	}
	return out, o.err
}

func resetQuota(ctx context.Context, c *call) (reply, error) {
	scope, err := quotaScope(ctx, c)
	if err != nil {
		return reply{}, err
	}
	_, err = c.api.quotas.ResetQuota(ctx, scope)
	return accepted(err)
}
