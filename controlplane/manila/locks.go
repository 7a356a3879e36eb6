package manila

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"strconv"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

func lockRoutes() []route {
	return []route{
		{"GET resource-locks", since(81), listLocks},
		{"GET resource-locks/*", since(81), showLock},
		{"POST resource-locks", since(81), createLock},
		{"PUT resource-locks/*", since(81), updateLock},
		{"DELETE resource-locks/*", since(81), deleteLock},
	}
}

type lock = *tarnv1.Lock

var lockActions = enumNames(tarnv1.LockAction_name, "LOCK_ACTION_")

var lockDetail = view[lock]{
	{name: "id", of: func(_ *call, l lock) any { return l.GetId() }},
	{name: "user_id", of: func(c *call, l lock) any { return c.userID(l.GetUserId()) }},
	{name: "project_id", of: func(_ *call, l lock) any { return l.GetProjectId() }},
	{name: "lock_context", of: func(_ *call, l lock) any {
		if l.GetByOperator() {
			return "admin"
		}
		return "user"
	}},
	{name: "resource_type", of: func(_ *call, l lock) any {
		if l.GetAccessRuleId() != "" {
			return "access_rule"
		}
		return "share"
	}},
	{name: "resource_id", of: func(_ *call, l lock) any { return cmp.Or(l.GetAccessRuleId(), l.GetShareId()) }},
	{name: "resource_action", of: func(_ *call, l lock) any { return lockActions[l.GetAction()] }},
	{name: "lock_reason", of: func(_ *call, l lock) any { return orNull(l.GetLockReason()) }},
	{name: "created_at", of: func(_ *call, l lock) any { return l.GetCreatedAt() }},
	{name: "updated_at", of: func(_ *call, l lock) any { return l.GetUpdatedAt() }},
	{name: "links", of: func(c *call, l lock) any { return c.links("resource-locks", l.GetId()) }},
}

func locksOf(ctx context.Context, c *call, req *tarnv1.ListLocksRequest) listing[lock] {
	return listing[lock]{next: func(limit int32, token string) ([]lock, string, int32, error) {
		req.Limit, req.PageToken = limit, token
		page, err := c.api.locks.ListLocks(ctx, req)
		return page.GetLocks(), page.GetNextPageToken(), 0, err
	}}
}

func listLocks(ctx context.Context, c *call) (reply, error) {
	from, until, err := c.period()
	if err != nil {
		return reply{}, err
	}
	q := query{c: c}
	found := locksOf(ctx, c, &tarnv1.ListLocksRequest{AllProjects: q.flag("all_projects") && c.who.AllProjects})
	if found.less, err = lockDetail.order(c); err != nil {
		return reply{}, err
	}
	excluded := lockDetail.excludes(c, "id", "project_id", "lock_context", "resource_type", "resource_id", "resource_action", "lock_reason")
	found.keep = func(l lock) bool {
		return !excluded(l) && q.isUser(l.GetUserId()) && strings.Contains(l.GetLockReason(), q.text("lock_reason~")) && within(l.GetCreatedAt().AsTime(), from, until)
	}
	return lockDetail.list(c, "resource_locks", "resource_locks_links", found)
}

func showLock(ctx context.Context, c *call) (reply, error) {
	l, err := c.api.locks.GetLock(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return replyOne(c, http.StatusOK, "resource_lock", lockDetail, l, err)
}

func createLock(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("resource_lock")
	if err != nil {
		return reply{}, err
	}
	req := &tarnv1.CreateLockRequest{ShareId: o.requiredText("resource_id"), Action: o.lockAction(), LockReason: o.text("lock_reason")}
	switch o.text("resource_type") {
	case "", "share":
	case "access_rule":
		var r rule
		r, err = c.api.rules.GetAccessRule(ctx, &tarnv1.GetRequest{Id: req.GetShareId()})
		req.ShareId, req.AccessRuleId = r.GetShareId(), r.GetId()
	default:
		o.fail("resource_type", "it is share or access_rule")
	}
	var l lock
	if err = cmp.Or(o.err, err); err == nil {
		l, err = c.api.locks.CreateLock(ctx, req)
	}
	if c.refused = http.StatusConflict; err != nil && faultOf(err, c.refused).code == http.StatusNotFound {
		err = refuse(http.StatusBadRequest, "There is nothing with this resource_id.")
	}
	return replyOne(c, http.StatusOK, "resource_lock", lockDetail, l, err)
}

func updateLock(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("resource_lock")
	if err != nil {
		return reply{}, err
	}
	req := &tarnv1.UpdateLockRequest{Id: c.vars[0], Action: o.lockAction(), LockReason: o.nullableText("lock_reason")}
	for _, key := range keysOf(o.fields) {
		if key != "lock_reason" && key != "resource_action" {
			o.fail(key, "it cannot be changed")
		}
	}
	if o.err != nil {
		return reply{}, o.err
	}
	l, err := c.api.locks.UpdateLock(ctx, req)
	return replyOne(c, http.StatusOK, "resource_lock", lockDetail, l, err)
}

func deleteLock(ctx context.Context, c *call) (reply, error) {
	_, err := c.api.locks.DeleteLock(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return reply{code: http.StatusNoContent}, err
}

func (o *object) lockAction() tarnv1.LockAction {
	if !o.has("resource_action") {
		return tarnv1.LockAction_LOCK_ACTION_UNSPECIFIED
	}
	return tarnv1.LockAction(o.enum("resource_action", lockActions))
}

// locks returns the locks that a request for a new access rule asks for.
func (o *object) locks() (all []tarnv1.LockAction) {
	if o.flag("lock_deletion") {
		all = append(all, tarnv1.LockAction_LOCK_ACTION_DELETE)
	}
	if o.flag("lock_visibility") {
		all = append(all, tarnv1.LockAction_LOCK_ACTION_SHOW)
	}
	return all
}

// unlock deletes the locks that keep a rule from being denied. Those of other users come first,
// so that a refusal leaves the caller's own in place.
func unlock(ctx context.Context, c *call, r rule) error {
	found := locksOf(ctx, c, &tarnv1.ListLocksRequest{ShareId: r.GetShareId()})
	found.keep = func(l lock) bool {
		return l.GetAccessRuleId() == r.GetId() && l.GetAction() == tarnv1.LockAction_LOCK_ACTION_DELETE
	}
	found.less = compareBy(func(l lock) string { return strconv.FormatBool(l.GetUserId() == c.who.User) }, false)
	all, _, err := found.read(math.MaxInt32, 0)
	for _, l := range all {
		if _, err := c.api.locks.DeleteLock(ctx, &tarnv1.GetRequest{Id: l.GetId()}); err != nil {
			return err
		}
	}
	return err
}
