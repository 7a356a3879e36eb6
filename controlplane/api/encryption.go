package api

import (
	"cmp"
	"context"
	"slices"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/schedule"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// placeEncrypted places a replica. Data from an encrypted pool go to another such pool, if the request allows one.
func (c *core) placeEncrypted(v *raftfsm.View, wanted *schedule.Request) (schedule.Placement, error) {
	if needsEncryptedPool(v, wanted) {
		strict := *wanted
		strict.Avoid = func(h *tarnv1.Host, pool, zone string) string {
			if !extraspec.PoolCan(h, pool, extraspec.EncryptsCapability) {
				return "the pool is not encrypted"
			}
			if wanted.Avoid == nil {
				return ""
			}
			return wanted.Avoid(h, pool, zone)
		}
		if chosen, err := c.placer.place(&strict); err == nil {
			return chosen, nil
		}
	}
	return c.placer.place(wanted)
}

func encrypts(v *raftfsm.View, ref schedule.PoolRef) bool {
	h, _ := v.Host(ref.HostID)
	return extraspec.PoolCan(h, ref.Pool, extraspec.EncryptsCapability)
}

// needsEncryptedPool reports whether the data of a new replica would lie open on a plain pool, unlike their source.
func needsEncryptedPool(v *raftfsm.View, wanted *schedule.Request) bool {
	fromEncrypted := wanted.Active != nil && encrypts(v, *wanted.Active) ||
		slices.ContainsFunc(wanted.SnapshotPools, func(ref schedule.PoolRef) bool { return encrypts(v, ref) })
	return fromEncrypted && !extraspec.Encrypted(wanted.ExtraSpecs)
}

// reliesOnPool reports whether only its pool encrypts the active replica of a share, which may be nil.
func reliesOnPool(v *raftfsm.View, s *tarnv1.Share) bool {
	owner, _ := v.Replica(s.GetFencing().GetOwnerReplicaId())
	h, _ := v.Host(owner.GetHostId())
	return extraspec.ReliesOnPool(s, h, owner.GetPool())
}

// previewPool chooses the pool for data from an encrypted one as the creation would, and reserves nothing.
func (c *core) previewPool(ctx context.Context, v *raftfsm.View, wanted *schedule.Request) (*tarnv1.EncryptionPreview, error) {
	chosen, err := c.placeEncrypted(v, wanted)
	c.placer.forget()
	if err != nil {
		return nil, redactPlacementError(gate.From(ctx), err)
	}
	if extraspec.Encrypted(wanted.ExtraSpecs) || encrypts(v, schedule.PoolRef{HostID: chosen.HostID, Pool: chosen.Pool}) {
		return &tarnv1.EncryptionPreview{}, nil
	}
	return &tarnv1.EncryptionPreview{Unencrypted: tarnv1.Unencrypted_UNENCRYPTED_FROM_ENCRYPTED_POOL}, nil
}

// PreviewReplicaEncryption implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) PreviewReplicaEncryption(ctx context.Context, req *tarnv1.CreateReplicaRequest) (*tarnv1.EncryptionPreview, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	_, wanted, err := planReplica(v, gate.From(ctx), req)
	if err != nil {
		return nil, err
	}
	if share, _ := v.Share(req.GetShareId()); reliesOnPool(v, share) {
		if out, err := s.previewPool(ctx, v, wanted); err != nil || out.GetUnencrypted() != 0 {
			return out, err
		}
	}
	into := cmp.Or(req.GetFromDataset(), req.GetDataset())
	if into == "" || !gate.From(ctx).IsOperator() || extraspec.Encrypted(wanted.ExtraSpecs) || extraspec.PoolEncryption(wanted.ExtraSpecs) {
		return &tarnv1.EncryptionPreview{}, nil
	}
	ask := &tarnv1.ManageReplicaPreviewRequest{ShareId: req.GetShareId(), OnlyHost: req.GetOnlyHost(), FromDataset: into}
	preview, err := s.ManageReplicaPreview(ctx, ask)
	if below := preview.GetFinding().GetUnencryptedBelow(); below != "" {
		return &tarnv1.EncryptionPreview{Unencrypted: tarnv1.Unencrypted_UNENCRYPTED_BELOW_ENCRYPTED, Below: below}, nil
	}
	return &tarnv1.EncryptionPreview{}, err
}

// PreviewShareEncryption implements tarnv1connect.ShareServiceHandler.
func (s *shares) PreviewShareEncryption(ctx context.Context, req *tarnv1.CreateShareRequest) (*tarnv1.EncryptionPreview, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	if _, err = shareOrigin(v, who, req); req.GetFromShareId() != "" {
		_, err = who.Share(v, req.GetFromShareId())
	}
	if err != nil || !reliesOnPool(v, reconcile.OriginOf(v, requestedShare(who, req))) {
		return &tarnv1.EncryptionPreview{}, err
	}
	req.Id = idOr(req.GetId())
	_, wanted, err := s.planNew(ctx, v, req, s.finder(ctx, req.GetFromShareId(), req))
	if err != nil {
		return nil, err
	}
	return s.previewPool(ctx, v, wanted)
}
