package workflow

import (
	"context"
	"strings"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// ApplyShareType implements ShareTypeService.ApplyShareType. It changes the shares one at a time, so
// that a refused share does not block the others.
func ApplyShareType(ctx context.Context, api *client.Client, req *tarnv1.ApplyShareTypePreviewRequest) (*tarnv1.ApplyShareTypePreviewResponse, error) {
	page, err := api.ShareTypes.ApplyShareTypePreview(ctx, req)
	if err != nil {
		return nil, err
	}
	for i, change := range page.GetChanges() {
		if len(change.GetChanges()) == 0 || len(change.GetObstacles()) > 0 {
			continue
		}
		answer, err := api.Shares.SetShareSpecs(ctx, &tarnv1.SetShareSpecsRequest{Id: change.GetShareId(), FollowType: true, ResetAll: req.GetResetAll()})
		switch {
		case isObstacle(err):
			change.Changes, change.Obstacles = nil, []*tarnv1.FieldViolation{{Rule: messageOf(err)}}
		case err != nil:
			return nil, err
		case answer.GetChange() != nil:
			page.Changes[i] = answer.GetChange()
		}
	}
	return page, nil
}

// isObstacle reports whether err concerns only one share: it has refused the change, or is deleted.
func isObstacle(err error) bool {
	switch connect.CodeOf(err) {
	case connect.CodeFailedPrecondition, connect.CodeAborted, connect.CodeResourceExhausted, connect.CodeNotFound:
		return !interrupts(err)
	}
	return false
}

// These are the share types that ReplicateDataset creates. The first two have a readable copy.
const (
	ReplicatedType = "replicated"
	UnlimitedType  = "replicated-no-quota"
	TreeType       = "replicated-tree"
	BackupType     = "backup"
)

// encryptedSuffix follows those names for a dataset with a key of its own, and for any encrypted backup.
const encryptedSuffix = "-encrypted"

// poolKeySuffix follows them for a dataset that inherits the key of its pool.
const poolKeySuffix = "-pool-key"

// TypeFor returns the name of the one of those types that fits a share.
func TypeFor(backup, tree, quota, encrypted bool) (name string) {
	switch {
	case backup:
		name = BackupType
	case tree:
		name = TreeType
	case quota:
		name = ReplicatedType
	default:
		name = UnlimitedType
	}
	if encrypted {
		name += encryptedSuffix
	}
	return name
}

// EnsureShareType returns one of those types, and creates it if it does not exist.
func EnsureShareType(ctx context.Context, api *client.Client, name string) (*tarnv1.ShareType, error) {
	if t, err := api.ShareTypes.GetShareType(ctx, &tarnv1.GetRequest{Id: name}); connect.CodeOf(err) != connect.CodeNotFound {
		return t, err
	}
	return api.ShareTypes.CreateShareType(ctx, &tarnv1.CreateShareTypeRequest{Name: name, ExtraSpecs: typeSpecs(name)})
}

func typeSpecs(name string) map[string]string {
	specs := map[string]string{
		extraspec.ServersKey: "false", extraspec.SnapshotsKey: "true", extraspec.FromSnapshotKey: "true", extraspec.ReplicationTypeKey: "readable",
	}
	name, encrypted := strings.CutSuffix(name, encryptedSuffix)
	if encrypted { // a clone cannot have a key of its own
		specs[extraspec.EncryptionKey], specs[extraspec.FromSnapshotKey] = "on", "false"
	}
	name, poolKey := strings.CutSuffix(name, poolKeySuffix)
	if poolKey {
		specs[extraspec.PoolEncryptionKey] = "on"
	}
	if name != ReplicatedType {
		specs[extraspec.QuotaKey] = "none"
	}
	if name == TreeType || name == BackupType {
		specs[extraspec.ReplicationTypeKey] = "dr"
	}
	if name == BackupType { // its clones use the key of their copy
		specs[extraspec.BackupKey], specs[extraspec.FromSnapshotKey] = "on", "true"
	}
	return extraspec.WithHistory(specs)
}
