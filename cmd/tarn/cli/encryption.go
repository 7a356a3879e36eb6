package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"

	"tarn/cmd/tarn/command"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// unencryptedFlag is the flag of the commands that make a copy.
type unencryptedFlag struct {
	Unencrypted bool `help:"Accept a copy that is not encrypted, although its source or a dataset above it is."`
}

// accepting returns the metadata of a request, with what the flag says.
func (f unencryptedFlag) accepting(metadata map[string]string) map[string]string {
	if !f.Unencrypted {
		return metadata
	}
	all := map[string]string{extraspec.UnencryptedKey: extraspec.UnencryptedValue}
	maps.Copy(all, metadata)
	return all
}

// printPoolKeyPlan says how the copy's pool bears on its encryption.
func printPoolKeyPlan(w io.Writer, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	if plan.GetPoolKey() {
		fmt.Fprintf(w, "  it inherits its pool's key; %s encrypts the copy with its own, and receives only while that is loaded\n", req.GetToHost())
		fmt.Fprintln(w, "  it can get no copy on a pool without a key; with --backup instead it could, but would never be promoted")
	}
	if below := plan.GetUnencryptedBelow(); below != "" {
		fmt.Fprintf(w, "  the copy is stored UNENCRYPTED, although %s is encrypted\n", command.Printable(below))
	}
}

// checkEncryption refuses a copy that its creation would refuse as unencrypted, for a command that does not get so far at once.
// It leaves other errors to the creation.
func (a *app) checkEncryption(ctx context.Context, req *tarnv1.CreateReplicaRequest) error {
	preview, _ := a.api.Replicas.PreviewReplicaEncryption(ctx, req)
	if preview.GetUnencrypted() == tarnv1.Unencrypted_UNENCRYPTED_UNSPECIFIED {
		return nil
	}
	encrypted := command.Printable(cmp.Or(preview.GetBelow(), "the pool of its source"))
	return fail(command.ExitRefused, "the copy would be stored UNENCRYPTED, although %s is encrypted", encrypted).
		next("choose a pool that is encrypted at its top, or accept it with --unencrypted")
}

// warnOfNewKey says that the key of a new share has to be saved. Its host names the file once the share is available.
func (a *app) warnOfNewKey(ctx context.Context, s *tarnv1.Share) {
	if !extraspec.Encrypted(s.GetExtraSpecs()) || s.GetOrigin() != nil {
		return
	}
	owner, _ := a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: s.GetFencing().GetOwnerReplicaId()})
	file := cmp.Or(owner.GetObserved().GetKeyFile(), s.GetId()+".key in encryption.key_dir")
	if extraspec.KeyCopying(s.GetExtraSpecs()) != tarnv1.KeyCopying_KEY_COPYING_UNSPECIFIED {
		fmt.Fprintf(a.stderr, "SAVE ITS KEY: %s and the hosts of its copies get it, as the file %s. Off-site hosts do not\n",
			command.Printable(cmp.Or(hostpool.Host(owner.GetHost()), "its host")), command.Printable(file))
		return
	}
	fmt.Fprintf(a.stderr, "SAVE ITS KEY: only %s gets it, as the file %s. Without that file no copy can be read\n"+
		"Copy it to a safe place, and to the same directory on each host that is to serve the share\n",
		command.Printable(cmp.Or(hostpool.Host(owner.GetHost()), "its host")), command.Printable(file))
}
