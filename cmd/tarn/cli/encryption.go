package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

const unencryptedAdvice = "Only a pool that is encrypted at its top encrypts it. Such a copy is a problem until you accept it"

// printPoolKeyPlan says how the copy's pool bears on its encryption.
func printPoolKeyPlan(w io.Writer, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	if plan.GetPoolKey() {
		fmt.Fprintf(w, "  it inherits its pool's key; %s encrypts the copy with its own, and receives only while that is loaded\n", req.GetToHost())
		fmt.Fprintln(w, "  it can get no copy on a pool without a key; with --backup instead it could, but would never be promoted")
	}
	if below := plan.GetUnencryptedBelow(); below != "" {
		fmt.Fprintf(w, "  the copy is stored UNENCRYPTED, although %s is encrypted\n  %s\n", command.Printable(below), unencryptedAdvice)
	}
}

// confirmEncryption warns of a new copy that would be less encrypted than its source or its place, and asks. to and into
// may be empty. Only operators see hosts; other users learn of such a copy as a problem.
func (a *app) confirmEncryption(ctx context.Context, shareID, to, into string, yes bool) error {
	s, err := a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: shareID})
	if err != nil || extraspec.Encrypted(s.GetExtraSpecs()) || extraspec.PoolEncryption(s.GetExtraSpecs()) {
		return err
	}
	encrypted := ""
	if a.leavesEncryptedPools(ctx, s, to, into) {
		encrypted = "the active replica's pool"
	} else if into != "" {
		ask := &tarnv1.ManageReplicaPreviewRequest{ShareId: shareID, OnlyHost: to, FromDataset: into}
		preview, _ := a.api.Replicas.ManageReplicaPreview(ctx, ask) // the creation reports a refusal
		encrypted = preview.GetFinding().GetUnencryptedBelow()
	}
	if encrypted == "" {
		return nil
	}
	fmt.Fprintf(a.stderr, "the copy is stored UNENCRYPTED, although %s is encrypted\n%s\n", command.Printable(encrypted), unencryptedAdvice)
	return a.Confirm(ctx, yes, "Anybody with its disks can read the files.")
}

// confirmEncryptionOfClone is confirmEncryption for a new share that may be a clone at a named place.
func (a *app) confirmEncryptionOfClone(ctx context.Context, req *tarnv1.CreateShareRequest, yes bool) error {
	origin := req.GetFromShareId()
	if req.GetOnlyHost() == "" || origin+req.GetSnapshotId() == "" {
		return nil
	}
	if origin == "" {
		snapshot, err := a.api.Snapshots.GetSnapshot(ctx, &tarnv1.GetRequest{Id: req.GetSnapshotId()})
		if err != nil {
			return err
		}
		origin = snapshot.GetShareId()
	}
	return a.confirmEncryption(ctx, origin, req.GetOnlyHost(), "", yes)
}

// leavesEncryptedPools reports whether only its pool encrypts a share, and the place of a new copy has no other such pool.
func (a *app) leavesEncryptedPools(ctx context.Context, s *tarnv1.Share, to, into string) bool {
	owner, _ := a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: s.GetFencing().GetOwnerReplicaId()})
	if owner.GetHostId() == "" {
		return false
	}
	from, _ := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: owner.GetHostId()})
	if !extraspec.ReliesOnPool(s, from, owner.GetPool()) {
		return false
	}
	name, pool := hostpool.Cut(to)
	if into != "" {
		pool, _, _ = strings.Cut(into, "/")
	}
	if name != "" {
		h, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name})
		return err == nil && !extraspec.PoolCan(h, pool, extraspec.EncryptsCapability)
	}
	all, _ := a.api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	replicas, _ := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: s.GetId()})
	return !slices.ContainsFunc(all.GetHosts(), func(h *tarnv1.Host) bool {
		taken := slices.ContainsFunc(replicas.GetReplicas(), func(r *tarnv1.Replica) bool { return r.GetHostId() == h.GetId() })
		return !taken && !h.GetOffsite() && extraspec.PoolCan(h, pool, extraspec.EncryptsCapability)
	})
}
