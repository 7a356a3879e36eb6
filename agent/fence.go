package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"strings"
	"sync"
	"time"

	"tarn/agent/endpoint"
	"tarn/agent/gluster"
	"tarn/agent/inventory"
	"tarn/agent/lease"
	"tarn/agent/naming"
	"tarn/agent/place"
	"tarn/agent/tree"
	"tarn/agent/units"
	tarnv1 "tarn/proto/tarn/v1"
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

// fence makes a dataset inaccessible: it cuts off NFS clients and kills bound units, and then fences the
// file system. It relies only on files on disk and on the kernel, not on the agent. The second step runs even if the
// first fails.
func fence(dir string, clients *endpoint.Severer, t lease.Target) error {
	if t.Engine == targetAddress {
		ctx, cancel := context.WithTimeout(context.Background(), severTimeout)
		defer cancel()
		return gluster.Sever(ctx, dir, t.Dataset)
	}
	if t.Replica != "" {
		name, claimed, err := place.Recorded(dir, t.Replica)
		switch {
		case err == nil && !claimed:
			return nil // it was not adopted yet, or has been given back
		case name != "":
			t.Dataset = name
		}
	}
	var killed error
	var others sync.WaitGroup
	replica, current := cmp.Or(t.Replica, path.Base(t.Dataset)), t.Dataset
	ctx, cancel := context.WithTimeout(context.Background(), severTimeout)
	defer cancel()
	// An unmount does not end the writes of a program that has files open.
	others.Go(func() { killed = units.OfHost().Kill(ctx, replica) })
	doubt := false // the dataset may be mounted under another name
	if t.Replica != "" && t.Engine == StorageZFS {
		others.Go(func() {
			current = currentName(ctx, replica, t.Dataset)
			doubt = ctx.Err() != nil && len(zfs.MountedAt(t.Dataset)) == 0
		})
	}
	severed := sever(clients, replica, t.Dataset)
	others.Wait()
	if t.Dataset = current; current == "" {
		return errors.Join(severed, killed)
	}
	err := errors.Join(severed, killed, fenceDataset(t), fenceNewcomers(t))
	if doubt {
		err = errors.Join(err, fenceIfRenamed(t))
	}
	return err
}

// fenceIfRenamed gives a slow pool more time to tell the name of a replica's dataset, and fences it under a new one.
func fenceIfRenamed(t lease.Target) error {
	ctx, cancel := context.WithTimeout(context.Background(), fenceTimeout)
	defer cancel()
	name := currentName(ctx, t.Replica, t.Dataset)
	if name != "" && name != t.Dataset {
		t.Dataset = name
		return fenceDataset(t)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("find out whether %s was renamed: %w", t.Dataset, ctx.Err())
	}
	return nil
}

// fenceNewcomers fences the datasets below a container that were about to become members. Their mark lets
// them join when the group is served here again.
func fenceNewcomers(t lease.Target) error {
	if t.Container.Root == "" || t.Engine != StorageZFS {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), fenceTimeout)
	defer cancel()
	pool, _, _ := strings.Cut(t.Dataset, "/")
	storage, err := zfs.New(zfs.Config{Pools: []string{pool}, UserProperties: inventory.UserProperties()})
	if err != nil {
		return err
	}
	defer storage.Close() //nolint:errcheck // its commands have ended
	lister := trees{storage: storage, created: map[zfs.GUID]int64{}, pools: map[string]*inventory.Pool{pool: inventory.New(storage, path.Dir(t.Dataset))}}
	survey, _, err := lister.survey(ctx, tree.Input{
		Root: t.Container.Root, Base: path.Dir(t.Dataset), Tree: &tarnv1.Tree{Container: true, Exclude: strings.Split(t.Container.Exclude, "\n")},
		Assigned: func(string) bool { return true }, Predates: lister.createdBefore(ctx, t.Container.Since),
	}, false)
	err = unlessMissing(err)
	fenced := map[string]bool{}
	for _, d := range survey.GetFound() {
		if fenced[d.GetName()] = true; !fenced[path.Dir(d.GetName())] { // a fence covers the datasets below it
			name := t.Container.Root + "/" + d.GetName()
			err = errors.Join(err, storage.Set(ctx, name, map[string]string{naming.MarkFenced: "on"}), zfs.Fence(ctx, name))
		}
	}
	return err
}

func fenceDataset(t lease.Target) error {
	switch t.Engine {
	case "":
		return dirzfs.Fence(t.PoolDir, t.Dataset)
	case StorageZFS:
		// A separate timeout, so that a hung NFS server cannot use up the time of this step.
		ctx, cancel := context.WithTimeout(context.Background(), fenceTimeout)
		defer cancel()
		return zfs.Fence(ctx, t.Dataset)
	}
	return fmt.Errorf("this build cannot fence datasets of engine %q: %w", t.Engine, zfs.ErrUnsupported)
}

// currentName returns the name that the dataset of a replica in place has now, or "" if it was destroyed.
// If ZFS does not tell before ctx ends, it returns the recorded name.
func currentName(ctx context.Context, replica, recorded string) string {
	pool, _, _ := strings.Cut(recorded, "/")
	found := make(chan string, 1)
	go func() { // a hung pool blocks only this goroutine
		storage, err := zfs.New(zfs.Config{Pools: []string{pool}, UserProperties: inventory.UserProperties()})
		if err != nil {
			found <- recorded
			return
		}
		defer storage.Close() //nolint:errcheck // it has only read
		found <- inventory.Locate(ctx, storage, replica, recorded)
	}()
	select {
	case name := <-found:
		return name
	case <-ctx.Done():
		return recorded
	}
}

// sever disconnects clients from every mountpoint at which the dataset was exported.
func sever(clients *endpoint.Severer, replica, dataset string) error {
	ctx, cancel := context.WithTimeout(context.Background(), severTimeout)
	defer cancel()
	return clients.Sever(ctx, replica, dataset)
}
