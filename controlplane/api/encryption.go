package api

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/schedule"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// placeEncrypted places a replica. Data from an encrypted pool go to another such pool, if the request allows one.
func (c *core) placeEncrypted(v *raftfsm.View, wanted *schedule.Request) (schedule.Placement, error) {
	if needsEncryptedPool(v, wanted) {
		if chosen, err := c.placer.place(onlyEncrypted(wanted)); err == nil {
			return chosen, nil
		}
	}
	return c.placer.place(wanted)
}

// onlyEncrypted returns a request that avoids plain pools.
func onlyEncrypted(wanted *schedule.Request) *schedule.Request {
	strict := *wanted
	strict.Avoid = func(h *tarnv1.Host, pool, zone string) string {
		if !extraspec.PoolCan(h, pool, extraspec.EncryptsCapability) {
			return "the pool is not encrypted, and the request lacks the metadata unencrypted=accepted"
		}
		if wanted.Avoid == nil {
			return ""
		}
		return wanted.Avoid(h, pool, zone)
	}
	return &strict
}

// defaultKeyCopying lets the copies get the key, if a type becomes one for encrypted shares and does not say otherwise. former
// is nil for a new type.
func defaultKeyCopying(v *raftfsm.View, t, former *tarnv1.ShareType) {
	specs := t.GetExtraSpecs()
	getsKeys := extraspec.Encrypted(specs) && !extraspec.Encrypted(former.GetExtraSpecs()) && !extraspec.IsBackup(specs)
	if getsKeys && specs[extraspec.CopyKeyKey] == "" && v.CommandVersion() >= raftfsm.Version15 {
		specs[extraspec.CopyKeyKey] = extraspec.CopyKeyMade
	}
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

// mustEncrypt reports whether the replica that a command creates may go only to an encrypted pool. A backup is sent raw.
func mustEncrypt(v *raftfsm.View, cmd *raftv1.Command) bool {
	replica, share := cmd.GetCreateReplica().GetReplica(), cmd.GetCreateShare().GetShare()
	source := reconcile.OriginOf(v, share)
	if replica != nil {
		share, _ = v.Share(replica.GetShareId())
		source = share
	}
	raw := extraspec.Encrypted(share.GetExtraSpecs()) || raftfsm.IsBackup(share)
	return !raw && reliesOnPool(v, source) && !extraspec.AcceptsUnencrypted(replica.GetMetadata(), share.GetMetadata())
}

// previewPool chooses the pool for data from an encrypted one as the creation would, and reserves nothing.
func (c *core) previewPool(ctx context.Context, v *raftfsm.View, wanted *schedule.Request) (*tarnv1.EncryptionPreview, error) {
	chosen, err := c.placeEncrypted(v, wanted)
	c.placer.forget()
	if err != nil {
		return nil, redactPlacementError(gate.From(ctx), err)
	}
	if encrypts(v, schedule.PoolRef{HostID: chosen.HostID, Pool: chosen.Pool}) {
		return &tarnv1.EncryptionPreview{}, nil
	}
	return &tarnv1.EncryptionPreview{Unencrypted: tarnv1.Unencrypted_UNENCRYPTED_FROM_ENCRYPTED_POOL}, nil
}

// refuseUnencrypted is the refusal of a copy that would lie open, although something is encrypted.
func refuseUnencrypted(encrypted string) error {
	return gate.Refused(cause.Unsupported, "metadata", "the copy would be stored UNENCRYPTED, although %s is encrypted. Choose a pool that is "+
		"encrypted at its top, or accept it with --unencrypted, which is the metadata unencrypted=accepted", encrypted)
}

// keepEncrypted returns the request that places the replica of a command, or the refusal if only plain pools would take it.
func (c *core) keepEncrypted(v *raftfsm.View, cmd *raftv1.Command, wanted *schedule.Request) (*schedule.Request, error) {
	if !mustEncrypt(v, cmd) {
		return wanted, nil
	}
	strict := onlyEncrypted(wanted)
	if _, err := c.placer.try(strict); err == nil {
		return strict, nil
	}
	_, err := c.placer.try(wanted)
	return nil, cmp.Or(err, refuseUnencrypted("the pool of its source"))
}

// encryptedAbove returns the encrypted dataset below which a new replica would lie unencrypted without anybody's consent, or "".
func (s *replicas) encryptedAbove(ctx context.Context, v *raftfsm.View, req *tarnv1.CreateReplicaRequest) (string, error) {
	who := gate.From(ctx)
	share, _ := who.Share(v, req.GetShareId()) // the creation reports what is wrong with the request
	into, specs := cmp.Or(req.GetFromDataset(), req.GetDataset()), share.GetExtraSpecs()
	_, repeated := v.Replica(req.GetId())
	switch {
	case repeated || into == "" && !share.GetInPlace():
		return "", nil
	case extraspec.Encrypted(specs) || extraspec.PoolEncryption(specs) || extraspec.AcceptsUnencrypted(req.GetMetadata(), share.GetMetadata()):
		return "", nil
	}
	ask := &tarnv1.ManageReplicaPreviewRequest{
		ShareId: req.GetShareId(), OnlyHost: req.GetOnlyHost(), AvailabilityZone: req.GetAvailabilityZone(), FromDataset: into,
	}
	if into == "" {
		ask, _ = s.atDefaultPlace(v, who, ask) // nil for a copy that gets no name of its own
	}
	if h, _ := hostByRef(v, hostpool.Host(ask.GetOnlyHost())); !mayLieBelowKey(h, ask.GetFromDataset()) {
		return "", nil
	}
	preview, err := s.ManageReplicaPreview(ctx, ask)
	below := preview.GetFinding().GetUnencryptedBelow()
	if below != "" && !who.IsOperator() {
		below = "a dataset above it"
	}
	return below, err
}

// mayLieBelowKey reports whether a host has to be asked about a dataset. A key at the top of its pool would encrypt it.
func mayLieBelowKey(h *tarnv1.Host, dataset string) bool {
	return strings.Count(dataset, "/") > 1 && !h.GetOffsite() && extraspec.Truth(h.GetCapabilities()[extraspec.EncryptionKey])
}

// checkEncryptedAbove refuses a replica for which encryptedAbove finds a dataset.
func (s *replicas) checkEncryptedAbove(ctx context.Context, req *tarnv1.CreateReplicaRequest) error {
	below, err := s.encryptedAbove(ctx, s.State.View(), req)
	if below != "" {
		return refuseUnencrypted(below)
	}
	return err
}

// PreviewReplicaEncryption implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) PreviewReplicaEncryption(ctx context.Context, req *tarnv1.CreateReplicaRequest) (*tarnv1.EncryptionPreview, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	cmd, wanted, err := planReplica(v, gate.From(ctx), req)
	if err != nil {
		return nil, err
	}
	if mustEncrypt(v, cmd) {
		if out, err := s.previewPool(ctx, v, wanted); err != nil || out.GetUnencrypted() != 0 {
			return out, err
		}
	}
	below, err := s.encryptedAbove(ctx, v, req)
	if below != "" {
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
	req.Id = idOr(req.GetId())
	cmd, wanted, err := s.planNew(ctx, v, req, s.finder(ctx, req.GetFromShareId(), req))
	if err != nil || !mustEncrypt(v, cmd) {
		return &tarnv1.EncryptionPreview{}, err
	}
	return s.previewPool(ctx, v, wanted)
}
