package hostparts

import (
	"context"
	"time"

	"tarn/agent/conf"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// CallTimeout limits one call to the control plane, including its retries.
const CallTimeout = 10 * time.Second

// Leave calls AgentService.Leave with the identity of the host. Except in a dry run, the workers must have stopped.
func Leave(ctx context.Context, cfg conf.Config, served []string, dryRun bool) (*tarnv1.LeaveResponse, error) {
	material, err := identity.LoadMaterial(cfg.PKIDir)
	if err != nil {
		return nil, err
	}
	api, err := client.New(client.Config{Addresses: cfg.KnownNodes(), TLS: material.ClientConfig(identity.RoleControl), Dial: cfg.Dial})
	if err != nil {
		return nil, err
	}
	defer api.Close()
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	return api.Agent.Leave(ctx, &tarnv1.LeaveRequest{HostId: material.Identity().ID, ShareIds: served, DryRun: dryRun})
}
