package manila

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

func extendShare(ctx context.Context, c *call, o *object) (reply, error) {
	return resize(ctx, c, o, c.api.shares.ExtendShare)
}

func shrinkShare(ctx context.Context, c *call, o *object) (reply, error) {
	return resize(ctx, c, o, c.api.shares.ShrinkShare)
}

func resize(ctx context.Context, c *call, o *object, do func(context.Context, *tarnv1.ResizeShareRequest) (share, error)) (reply, error) {
	req := &tarnv1.ResizeShareRequest{Id: c.vars[0], NewSizeGib: o.number("new_size")}
	if o.err != nil {
		return reply{}, o.err
	}
	_, err := do(ctx, req)
	if rpc, ok := errors.AsType[*connect.Error](err); ok && rpc.Code() == connect.CodeResourceExhausted {
		if q, quota := detailOf[*tarnv1.QuotaExceeded](err); quota && q.GetKey() != "replica_gigabytes" {
			err = refuse(http.StatusForbidden, "%s", rpc.Message())
		}
	}
	return accepted(err)
}

func resetShareStatus(ctx context.Context, c *call, o *object) (reply, error) {
	status, err := o.status()
	if err != nil {
		return reply{}, err
	}
	_, err = c.api.shares.ResetShareStatus(ctx, &tarnv1.ResetStatusRequest{Id: c.vars[0], Status: status})
	return accepted(err)
}

func deleteShare(ctx context.Context, c *call, force bool) (reply, error) {
	_, err := c.api.shares.DeleteShare(ctx, &tarnv1.DeleteShareRequest{Id: c.vars[0], Force: force})
	return leaving(ctx, c, err)
}

func forceDeleteShare(ctx context.Context, c *call, _ *object) (reply, error) {
	return deleteShare(ctx, c, true)
}

func revertShare(ctx context.Context, c *call, o *object) (reply, error) {
	req := &tarnv1.RevertShareRequest{Id: c.vars[0], SnapshotId: o.needed("snapshot_id")}
	if o.err != nil {
		return reply{}, o.err
	}
	_, err := c.api.shares.RevertShare(ctx, req)
	s := refusedFor(ctx, c, req.GetId(), err)
	// Manila has a code of its own for shares that can never be reverted.
	if s.GetRevertToSnapshotSupport() {
		c.refused = http.StatusConflict
	}
	if code := connect.CodeOf(err); s != nil && (code == connect.CodeNotFound || code == connect.CodeInvalidArgument) {
		err = refuse(http.StatusBadRequest, "Snapshot %s is not one of the share.", req.GetSnapshotId())
	}
	return accepted(err)
}

// softDeleteShare also takes shares with replicas, unlike Manila.
func softDeleteShare(ctx context.Context, c *call, _ *object) (reply, error) {
	c.refused = http.StatusForbidden
	_, err := c.api.shares.SoftDeleteShare(ctx, &tarnv1.SoftDeleteShareRequest{Id: c.vars[0]})
	return accepted(err)
}

func restoreShare(ctx context.Context, c *call, _ *object) (reply, error) {
	c.refused = http.StatusForbidden
	_, err := c.api.shares.RestoreShare(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return accepted(err)
}

func unmanageShare(ctx context.Context, c *call, _ *object) (reply, error) {
	_, err := c.api.shares.UnmanageShare(ctx, &tarnv1.UnmanageShareRequest{Id: c.vars[0]})
	return leaving(ctx, c, err)
}

// leaving answers a request to give up a share. Manila has a code of its own for replicas that
// stand in the way.
func leaving(ctx context.Context, c *call, err error) (reply, error) {
	c.refused = http.StatusForbidden
	if refusedFor(ctx, c, c.vars[0], err).GetHasReplicas() {
		c.refused = http.StatusConflict
	}
	return accepted(err)
}

// refusedFor returns the share that a refusal is about, since Manila's code depends on it; nil if
// there is none. What is refused for a softly deleted share is forbidden.
func refusedFor(ctx context.Context, c *call, id string, err error) share {
	if err == nil {
		return nil
	}
	s, failed := c.api.shares.GetShare(ctx, &tarnv1.GetRequest{Id: id})
	if failed != nil {
		return nil
	}
	if s.GetIsSoftDeleted() {
		c.refused = http.StatusForbidden
	}
	return s
}

func manageShare(ctx context.Context, c *call) (reply, error) {
	o, err := c.object("share")
	if err != nil {
		return reply{}, err
	}
	options, _ := o.fields["driver_options"].(map[string]any)
	size := &object{fields: options}
	req := &tarnv1.ManageShareRequest{
		Host: o.needed("service_host"), ShareProto: strings.ToUpper(o.needed("protocol")), Dataset: datasetOf(o.needed("export_path")),
		ShareType: o.text("share_type"), Name: o.text("name", "display_name"), Description: o.text("description", "display_description"),
		SizeGib: size.number("size"), IsPublic: o.yes("is_public"),
	}
	for _, err := range []error{o.err, size.err} {
		if err != nil {
			return reply{}, err
		}
	}
	s, err := c.api.shares.ManageShare(ctx, req)
	return one(c, http.StatusOK, "share", shareDetail, s, err)
}

// datasetOf reads an export path as Manila's driver of ZFS does: address:/pool/dataset.
func datasetOf(path string) string {
	return strings.TrimPrefix(path[strings.LastIndexByte(path, ':')+1:], "/")
}

// notOwned is the refusal of a change of another project's public share, for which the services know
// no id. Other errors stay as they are.
func notOwned(ctx context.Context, c *call, err error) error {
	if connect.CodeOf(err) != connect.CodeNotFound || c.who.Operator {
		return err
	}
	if s, failed := c.api.shares.GetShare(ctx, &tarnv1.GetRequest{Id: c.vars[0]}); failed != nil || s.GetProjectId() == c.who.Project {
		return err
	}
	return refuse(http.StatusForbidden, "The share belongs to another project.")
}
