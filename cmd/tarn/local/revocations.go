package local

import (
	"context"
	"fmt"
	"path/filepath"

	"tarn/agent/conf"
	"tarn/cmd/tarn/command"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// repeatRevocations revokes the identities that this server's agent knows as revoked, since a restored control plane may not.
// Root does that and not the agent, because a host that was revoked itself could lock all others out.
func (a *App) repeatRevocations(ctx context.Context, d daemons) error {
	known, err := identity.OpenRevocations(filepath.Join(d.agent.DataDir, conf.RevokedFile))
	if err != nil {
		return err
	}
	api, err := a.API.Client()
	if err != nil {
		return err
	}
	for _, id := range known.IDs() {
		if id == certificateID(d.agent.PKIDir) || id == certificateID(d.node.PKIDir) { // as after an intruder's revocation
			continue
		}
		_, err := api.Operator.RevokeUser(ctx, &tarnv1.RevokeUserRequest{User: id, Reason: "was revoked before a restore, as " + d.agent.Name + " knows"})
		if command.ExitCode(err) == command.ExitRefused { // it is root's own
			fmt.Fprintf(a.Stderr, "%s was revoked before, and is valid again: %v\n", id, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}
