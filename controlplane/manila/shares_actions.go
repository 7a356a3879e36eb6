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
	return removalReply(ctx, c, err)
}

func forceDeleteShare(ctx context.Context, c *call, _ *object) (reply, error) {
	return deleteShare(ctx, c, true)
}

func revertShare(ctx context.Context, c *call, o *object) (reply, error) {
	req := &tarnv1.RevertShareRequest{Id: c.vars[0], SnapshotId: o.requiredText("snapshot_id")}
	if o.err != nil {
		return reply{}, o.err
	}
	_, err := c.api.shares.RevertShare(ctx, req)
	s := shareAfterError(ctx, c, req.GetId(), err)
	// Manila answers 400 for a share that can never be reverted, and 409 otherwise.
	if s.GetRevertToSnapshotSupport() {
		c.refused = http.StatusConflict
	}
	if code := connect.CodeOf(err); s != nil && (code == connect.CodeNotFound || code == connect.CodeInvalidArgument) {
		err = refuse(http.StatusBadRequest, "Snapshot %s is not one of the share.", req.GetSnapshotId())
	}
	return accepted(err)
}

// softDeleteShare soft-deletes a share. Unlike Manila it accepts shares with replicas.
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
	return removalReply(ctx, c, err)
}

// removalReply returns the response to a request that deletes or unmanages a share. Like Manila it
// refuses with 409 if the share has replicas, and with 403 otherwise.
func removalReply(ctx context.Context, c *call, err error) (reply, error) {
	c.refused = http.StatusForbidden
	if shareAfterError(ctx, c, c.vars[0], err).GetHasReplicas() {
		c.refused = http.StatusConflict
	}
	return accepted(err)
}

// shareAfterError fetches the share id after the error err, because Manila's status depends on the
// share. It returns nil if err is nil or the share is not found. For a soft-deleted share it sets
// c.refused to 403.
func shareAfterError(ctx context.Context, c *call, id string, err error) share {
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
		Host: o.requiredText("service_host"), ShareProto: strings.ToUpper(o.requiredText("protocol")), Dataset: datasetOf(o.requiredText("export_path")),
		ShareType: o.text("share_type"), Name: o.text("name", "display_name"), Description: o.text("description", "display_description"),
		SizeGib: size.number("size"), IsPublic: o.flag("is_public"),
	}
	for _, err := range []error{o.err, size.err} {
		if err != nil {
			return reply{}, err
		}
	}
	s, err := c.api.shares.ManageShare(ctx, req)
	return replyOne(c, http.StatusOK, "share", shareDetail, s, err)
}

// datasetOf returns the dataset in an export path of the form address:/pool/dataset, as Manila's ZFS
// driver reads it.
func datasetOf(path string) string {
	return strings.TrimPrefix(path[strings.LastIndexByte(path, ':')+1:], "/")
}

// forbidIfForeign turns NotFound into 403 if the request tried to change another project's public
// share, which the caller can see. Other errors are returned unchanged.
func forbidIfForeign(ctx context.Context, c *call, err error) error {
	if connect.CodeOf(err) != connect.CodeNotFound || c.who.Operator {
		return err
	}
	if s, failed := c.api.shares.GetShare(ctx, &tarnv1.GetRequest{Id: c.vars[0]}); failed != nil || s.GetProjectId() == c.who.Project {
		return err
	}
	return refuse(http.StatusForbidden, "The share belongs to another project.")
}
