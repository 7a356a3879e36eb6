package cli

import (
	"context"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type lockCmd struct {
	Create lockCreate `cmd:"" help:"Lock a share, or one of its access rules."`
	List   lockList   `cmd:"" help:"List locks."`
	Set    lockSet    `cmd:"" help:"Change what a lock prevents, or its reason."`
	Delete lockDelete `cmd:"" help:"Remove locks: your own, or as an operator anybody's."`
}

var lockView = view[*tarnv1.Lock]{
	id: (*tarnv1.Lock).GetId,
	list: []column[*tarnv1.Lock]{
		{"ID", (*tarnv1.Lock).GetId},
		{"SHARE", (*tarnv1.Lock).GetShareId},
		{"RULE", (*tarnv1.Lock).GetAccessRuleId},
		{"ACTION", func(l *tarnv1.Lock) string { return enumText(l.GetAction()) }},
		{"USER", (*tarnv1.Lock).GetUserId},
		{"REASON", (*tarnv1.Lock).GetLockReason},
	},
}

type lockCreate struct {
	Share  string  `arg:"" help:"Name or id."`
	Rule   *string `help:"Address or id of the access rule to lock."`
	Action string  `help:"What the lock prevents: delete, or show to hide a rule's address from other users." default:"delete"`
	Reason string  `help:"Why; whoever is refused reads it."`
	ID     string  `name:"id" key:"" help:"Idempotency key, a UUID; minted if left out."`
}

func (c *lockCreate) Run(ctx context.Context, a *app, api *client.Client) (err error) {
	req := &tarnv1.CreateLockRequest{Id: c.ID, LockReason: c.Reason}
	if req.Action, err = parseEnum[tarnv1.LockAction]("--action", c.Action); err != nil {
		return err
	}
	if req.ShareId, err = a.shareID(ctx, c.Share); err != nil {
		return err
	}
	if c.Rule != nil {
		if req.AccessRuleId, err = a.ruleID(ctx, req.GetShareId(), *c.Rule); err != nil {
			return err
		}
	}
	lock, err := api.Locks.CreateLock(ctx, req)
	return lockView.answer(a, lock, err)
}

type lockList struct {
	pageFlags
	watchFlags
	Share string `help:"Only those of this share and its rules."`
}

func (c *lockList) Run(ctx context.Context, a *app, api *client.Client) error {
	share, err := optional(ctx, c.Share, a.share)
	if err != nil {
		return err
	}
	return lockView.watchPages(ctx, a, c.watchFlags, c.pageFlags, func(ctx context.Context, limit int32, token string) ([]*tarnv1.Lock, string, error) {
		p, err := api.Locks.ListLocks(ctx, &tarnv1.ListLocksRequest{
			Limit: limit, PageToken: token, Consistency: c.consistency(), AllProjects: c.All, ShareId: share,
		})
		return p.GetLocks(), p.GetNextPageToken(), err
	})
}

type lockSet struct {
	Lock   string  `arg:"" help:"Id."`
	Action string  `help:"delete or show."`
	Reason *string `help:"Why; whoever is refused reads it."`
}

func (c *lockSet) Run(ctx context.Context, a *app, api *client.Client) error {
	action, err := parseEnum[tarnv1.LockAction]("--action", c.Action)
	if err != nil {
		return err
	}
	if action == 0 && c.Reason == nil {
		return usage("nothing to set").next("give --action or --reason")
	}
	lock, err := api.Locks.UpdateLock(ctx, &tarnv1.UpdateLockRequest{Id: c.Lock, Action: action, LockReason: c.Reason})
	return lockView.answer(a, lock, err)
}

type lockDelete struct {
	Locks []string `arg:"" help:"Ids."`
}

func (c *lockDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	return lockView.deleteAll(ctx, a, "lock", c.Locks, api.Locks.GetLock, api.Locks.DeleteLock)
}

// unlocked refuses a locked share before its user is told to delete replicas and snapshots. Where
// locks cannot be listed, the control plane refuses the deletion itself.
func (a *app) unlocked(ctx context.Context, t target[*tarnv1.Share]) error {
	found, _ := a.api.Locks.ListLocks(ctx, &tarnv1.ListLocksRequest{ShareId: t.record.GetId()})
	for _, l := range found.GetLocks() {
		if l.GetAction() == tarnv1.LockAction_LOCK_ACTION_DELETE {
			return fail(exitRefused, "nothing was done: share %s is locked against deletion (reason: %q)", t.ref, l.GetLockReason()).
				next("the lock's user or an operator can run `tarn lock delete %s`", l.GetId())
		}
	}
	return nil
}
