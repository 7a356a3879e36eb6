package cli

import (
	"context"

	"tarn/controlplane/client"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// softDelete stops serving the shares but keeps their data. It destroys nothing, so it asks for no
// confirmation.
func (a *app) softDelete(ctx context.Context, flags waitFlags, shares []target[*tarnv1.Share]) error {
	for _, t := range shares {
		s, err := a.api.Shares.SoftDeleteShare(ctx, &tarnv1.SoftDeleteShareRequest{Id: t.record.GetId()})
		if err != nil {
			return err
		}
		if err := a.awaitRules(ctx, flags, t.ref, s.GetId()); err != nil {
			return err
		}
		a.PrintResult(s.GetId(), "share %s is deleted softly, %s; tarn share restore %s brings it back", t.ref, a.inZone(deletedText(s)), s.GetId())
	}
	return nil
}

// awaitRules waits until the share's hosts have applied its access rules. Without --wait it returns at
// once.
func (a *app) awaitRules(ctx context.Context, flags waitFlags, ref, id string) error {
	if !flags.Wait {
		return nil
	}
	a.SetPending("its hosts go on all the same", "`tarn share show "+id+"` says when")
	return a.await(ctx, flags, "share "+ref, func(ctx context.Context) (progress, error) {
		s, err := a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id})
		done := s.GetAccessRulesStatus() == tarnv1.AccessRulesStatus_ACCESS_RULES_STATUS_ACTIVE
		return progress{text: "access rules " + enumText(s.GetAccessRulesStatus()), done: done, fraction: -1}, err
	})
}

type shareRestore struct {
	waitFlags
	Shares []string `arg:"" help:"Names or ids of the shares."`
}

func (c *shareRestore) Run(ctx context.Context, a *app, api *client.Client) error {
	shares, err := resolveAll(ctx, c.Shares, func(ctx context.Context, ref string) (*tarnv1.Share, error) { return a.shareOrPlace(ctx, ref, true) })
	if err != nil {
		return err
	}
	for _, t := range shares {
		id := t.record.GetId()
		if _, err := api.Shares.RestoreShare(ctx, &tarnv1.GetRequest{Id: id}); err != nil {
			return err
		}
		if err := a.awaitRules(ctx, c.waitFlags, t.ref, id); err != nil {
			return err
		}
		a.PrintResult(id, "share %s is back", t.ref)
	}
	return nil
}

// deletedText describes how long a soft-deleted share is kept. It returns "" for other shares.
func deletedText(s *tarnv1.Share) string {
	switch {
	case !s.GetIsSoftDeleted():
		return ""
	case s.GetScheduledToBeDeletedAt() == nil:
		return "kept until somebody restores or deletes it"
	}
	return "kept until " + display.Stamp(s.GetScheduledToBeDeletedAt())
}
