package manila

import (
	"cmp"
	"context"
	"net/http"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

func accessRoutes() []route {
	return append([]route{
		{"GET share-access-rules", since(45), func(ctx context.Context, c *call) (reply, error) {
			if c.query.Get("share_id") == "" {
				return reply{}, refuse(http.StatusBadRequest, "The field 'share_id' has to be specified.")
			}
			return rulesOf(ctx, c, c.query.Get("share_id"))
		}},
		{"GET share-access-rules/*", since(45), showAccess},
		{"PUT share-access-rules/*", since(88), updateAccess},
	}, metadataRoutes("share-access-rules", since(45), accessMetadata)...)
}

var accessMetadata = metadataByUpdate(
	func(ctx context.Context, c *call) (map[string]string, error) {
		r, err := c.api.rules.GetAccessRule(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
		return r.GetMetadata(), err
	},
	func(ctx context.Context, c *call, change *tarnv1.MetadataChange) (map[string]string, error) {
		change.Replace = false // for access rules, unlike other resources, PUT merges
		r, err := c.api.rules.UpdateAccessRule(ctx, &tarnv1.UpdateAccessRuleRequest{Id: c.vars[0], Metadata: change})
		return r.GetMetadata(), err
	},
)

type rule = *tarnv1.AccessRule

var (
	accessLevels = enumNames(tarnv1.AccessLevel_name, "ACCESS_LEVEL_")
	accessStates = enumNames(tarnv1.AccessRuleState_name, "ACCESS_RULE_STATE_")
)

// accessEntry is the view of a rule in the list of one share's rules.
var accessEntry = accessDetail.without("share_id")

var accessDetail = view[rule]{
	{name: "id", of: func(_ *call, r rule) any { return r.GetId() }},
	{name: "share_id", of: func(_ *call, r rule) any { return r.GetShareId() }},
	{name: "access_level", of: func(_ *call, r rule) any { return accessLevels[r.GetAccessLevel()] }},
	{name: "access_to", of: func(_ *call, r rule) any { return accessTo(r) }},
	{name: "access_type", of: func(_ *call, r rule) any { return r.GetAccessType() }},
	{name: "state", until: 27, of: func(_ *call, r rule) any { return olderAccessState(r) }},
	{name: "state", span: since(28), of: func(_ *call, r rule) any { return accessStates[r.GetState()] }},
	{name: "access_key", span: since(21), of: nothing[rule]},
	{name: "created_at", span: since(33), of: func(_ *call, r rule) any { return r.GetCreatedAt() }},
	{name: "updated_at", span: since(33), of: func(_ *call, r rule) any { return r.GetUpdatedAt() }},
	{name: "metadata", span: since(45), of: func(_ *call, r rule) any { return r.GetMetadata() }},
}

// accessTo returns the address as the request spelled it, because clients find their rule again by
// comparing the text.
func accessTo(r rule) string { return cmp.Or(r.GetAccessToGiven(), r.GetAccessTo()) }

func olderAccessState(r rule) any {
	switch r.GetState() {
	case tarnv1.AccessRuleState_ACCESS_RULE_STATE_ACTIVE, tarnv1.AccessRuleState_ACCESS_RULE_STATE_ERROR:
		return accessStates[r.GetState()]
	}
	return "new"
}

func listAccess(ctx context.Context, c *call, _ *object) (reply, error) {
	return rulesOf(ctx, c, c.vars[0])
}

func rulesOf(ctx context.Context, c *call, shareID string) (reply, error) {
	found, err := c.api.rules.ListAccessRules(ctx, &tarnv1.ListAccessRulesRequest{ShareId: shareID})
	q := query{c: c}
	wanted := q.pairs("metadata")
	if q.err != nil {
		return reply{}, q.err
	}
	var out []rule
	for _, r := range found.GetAccessRules() {
		like := func(key, value string) bool { return c.version < 82 || q.text(key) == "" || q.text(key) == value }
		level, _ := accessLevels[r.GetAccessLevel()].(string)
		if contains(r.GetMetadata(), wanted) && like("access_type", r.GetAccessType()) && like("access_to", accessTo(r)) && like("access_level", level) {
			out = append(out, r)
		}
	}
	return replyMany(c, "access_list", accessEntry, out, err)
}

func showAccess(ctx context.Context, c *call) (reply, error) {
	r, err := c.api.rules.GetAccessRule(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return replyOne(c, http.StatusOK, "access", accessDetail, r, err)
}

func allowAccess(ctx context.Context, c *call, o *object) (reply, error) {
	req := &tarnv1.AllowAccessRequest{ShareId: c.vars[0], AccessType: o.requiredText("access_type"), AccessTo: o.requiredText("access_to")}
	if o.has("access_level") {
		req.AccessLevel = tarnv1.AccessLevel(o.enum("access_level", accessLevels))
	}
	if c.version >= 45 {
		req.Metadata = o.pairs("metadata")
	}
	if c.version >= 82 {
		req.Locks, req.LockReason = o.locks(), o.text("lock_reason")
	}
	if o.err != nil {
		return reply{}, o.err
	}
	r, err := c.api.rules.AllowAccess(ctx, req)
	shareAfterError(ctx, c, req.GetShareId(), err)
	if connect.CodeOf(err) == connect.CodeAlreadyExists {
		err = refuse(http.StatusBadRequest, "Share access %s:%s exists.", req.GetAccessType(), req.GetAccessTo())
	}
	return replyOne(c, http.StatusOK, "access", accessDetail, r, err)
}

func denyAccess(ctx context.Context, c *call, o *object) (reply, error) {
	id, unrestrict := o.requiredText("access_id"), c.version >= 82 && o.flag("unrestrict")
	if o.err != nil {
		return reply{}, o.err
	}
	r, err := c.api.rules.GetAccessRule(ctx, &tarnv1.GetRequest{Id: id})
	if err == nil && r.GetShareId() != c.vars[0] {
		err = refuse(http.StatusNotFound, "Access rule %s is not one of this share.", id)
	}
	if err == nil && unrestrict {
		err = unlock(ctx, c, r)
	}
	if err == nil {
		c.refused = http.StatusForbidden // the status if a lock prevents it
		_, err = c.api.rules.DenyAccess(ctx, &tarnv1.GetRequest{Id: id})
	}
	return accepted(err)
}

func updateAccess(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("update_access")
	if err != nil {
		return reply{}, err
	}
	level := o.enum("access_level", accessLevels)
	if o.err != nil {
		return reply{}, o.err
	}
	r, err := c.api.rules.UpdateAccessRule(ctx, &tarnv1.UpdateAccessRuleRequest{Id: c.vars[0], AccessLevel: tarnv1.AccessLevel(level)})
	return replyOne(c, http.StatusOK, "access", accessDetail, r, err)
}
