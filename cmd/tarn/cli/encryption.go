package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"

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

// confirmEncryption warns of a new copy that would be less encrypted than its source or its place, and asks. It leaves a
// refusal to the creation.
func (a *app) confirmEncryption(ctx context.Context, req *tarnv1.CreateReplicaRequest, yes bool) error {
	preview, _ := a.api.Replicas.PreviewReplicaEncryption(ctx, req)
	return a.confirmUnencrypted(ctx, preview, yes)
}

// confirmEncryptionOfClone is confirmEncryption for a new share that may be a clone.
func (a *app) confirmEncryptionOfClone(ctx context.Context, req *tarnv1.CreateShareRequest, yes bool) error {
	if req.GetFromShareId()+req.GetSnapshotId() == "" {
		return nil
	}
	preview, _ := a.api.Shares.PreviewShareEncryption(ctx, req)
	return a.confirmUnencrypted(ctx, preview, yes)
}

func (a *app) confirmUnencrypted(ctx context.Context, preview *tarnv1.EncryptionPreview, yes bool) error {
	if preview.GetUnencrypted() == tarnv1.Unencrypted_UNENCRYPTED_UNSPECIFIED {
		return nil
	}
	encrypted := cmp.Or(preview.GetBelow(), "the active replica's pool")
	fmt.Fprintf(a.stderr, "the copy is stored UNENCRYPTED, although %s is encrypted\n%s\n", command.Printable(encrypted), unencryptedAdvice)
	return a.Confirm(ctx, yes, "Anybody with its disks can read the files.")
}

// warnOfNewKey says that the key of a new share has to be saved. Its host names the file once the share is available.
func (a *app) warnOfNewKey(ctx context.Context, s *tarnv1.Share) {
	if !extraspec.Encrypted(s.GetExtraSpecs()) || s.GetOrigin() != nil {
		return
	}
	owner, _ := a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: s.GetFencing().GetOwnerReplicaId()})
	file := cmp.Or(owner.GetObserved().GetKeyFile(), s.GetId()+".key in encryption.key_dir")
	fmt.Fprintf(a.stderr, "SAVE ITS KEY: only %s gets it, as the file %s. Without that file no copy can be read\n"+
		"Copy it to a safe place, and to the same directory on each host that is to serve the share\n",
		command.Printable(cmp.Or(hostpool.Host(owner.GetHost()), "its host")), command.Printable(file))
}
