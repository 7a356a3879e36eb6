package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"time"

	"tarn/agent/endpoint"
	"tarn/agent/gluster"
	"tarn/agent/lease"
	"tarn/agent/place"
	"tarn/zfs"
	"tarn/zfs/dirzfs"
)

// Timeouts of the two steps of fencing a dataset. A failed attempt is retried soon.
const (
	// severTimeout is short because the file system is fenced afterwards, and both steps must finish
	// before the leader considers the lease over (lease.wait).
	severTimeout = 2 * time.Second
	fenceTimeout = 10 * time.Second
)

// RunDeadman is the main function of the dead-man process, which Config.DeadmanCommand starts. It
// fences datasets when their lease ends, even if the agent is stopped or dead. dir is the agent's data
// directory, the command's last argument.
func RunDeadman(dir string, log *slog.Logger) error {
	clients := endpoint.NewSeverer(dir)
	return lease.DeadmanMain(dir, func(t lease.Target) error { return fence(dir, clients, t) }, log)
}

// fence makes a dataset inaccessible: it cuts off NFS clients, and then fences the file system. It
// relies only on files on disk and on the kernel, not on the agent. The second step runs even if the
// first fails.
func fence(dir string, clients *endpoint.Severer, t lease.Target) error {
	if t.Engine == targetAddress {
		ctx, cancel := context.WithTimeout(context.Background(), severTimeout)
		defer cancel()
		return gluster.Sever(ctx, dir, t.Dataset)
	}
	if t.Replica != "" && place.Unclaimed(dir, t.Replica, t.Dataset) {
		return nil // it was not adopted yet, has been given back, or has another name now
	}
	severed := sever(clients, cmp.Or(t.Replica, path.Base(t.Dataset)), t.Dataset)
	switch t.Engine {
	case "":
		return errors.Join(severed, dirzfs.Fence(t.PoolDir, t.Dataset))
	case StorageZFS:
		// A separate timeout, so that a hung NFS server cannot use up the time of this step.
		ctx, cancel := context.WithTimeout(context.Background(), fenceTimeout)
		defer cancel()
		return errors.Join(severed, zfs.Fence(ctx, t.Dataset))
	}
	return errors.Join(severed, fmt.Errorf("this build cannot fence datasets of engine %q: %w", t.Engine, zfs.ErrUnsupported))
}

// sever disconnects clients from every mountpoint at which the dataset was exported.
func sever(clients *endpoint.Severer, replica, dataset string) error {
	ctx, cancel := context.WithTimeout(context.Background(), severTimeout)
	defer cancel()
	return clients.Sever(ctx, replica, dataset)
}
