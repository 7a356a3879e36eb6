package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"tarn/agent/export"
	"tarn/agent/privsep"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// users finds the processes and NFS clients that prevent a share from being unmounted.
type users struct {
	cfg       Config
	processes *zfs.Users
}

// newUsers asks through the helper, if cfg has one.
func newUsers(cfg Config) users { return users{cfg: cfg, processes: zfs.NewUsers()} }

// userLister is an engine whose filesystems the kernel does not know, so that it lists their users itself.
type userLister interface {
	Users(ctx context.Context, mountpoint string) ([]string, error)
}

// of lists the processes and NFS clients that would keep a share busy even after it is unexported. It
// omits servers that close their files on unexport. If the agent itself exports through the kernel's
// server, it lists that server's clients only once the export is withdrawn.
func (u users) of(ctx context.Context, mountpoint string, withdrawn bool) ([]string, error) {
	list, err := u.local(ctx, mountpoint)
	if _, own := u.cfg.Engine.(userLister); own || u.cfg.Export.Server == exportKernel && !withdrawn {
		return list, err
	}
	clients, unread := u.kernelClients(ctx, mountpoint)
	return append(list, clients...), errors.Join(err, unread)
}

// local lists the processes with open files on the mountpoint, except this process and NFS-Ganesha.
func (u users) local(ctx context.Context, mountpoint string) ([]string, error) {
	list, err := u.openOn(ctx, mountpoint)
	self := fmt.Sprintf("pid %d ", os.Getpid())
	return slices.DeleteFunc(list, func(user string) bool {
		return strings.HasPrefix(user, self) || strings.HasSuffix(user, "(ganesha.nfsd)")
	}), err
}

// kernelClients lists the clients of the kernel's NFS server that use the mountpoint. Programs other
// than tarn may export through that server, too.
func (u users) kernelClients(ctx context.Context, mountpoint string) ([]string, error) {
	if u.cfg.Helper.Socket == "" {
		return export.KernelClients(export.KernelConfig{}, mountpoint)
	}
	return privsep.Client{Socket: u.cfg.Helper.Socket}.KernelClients(ctx, mountpoint)
}

func (u users) openOn(ctx context.Context, mountpoint string) ([]string, error) {
	if engine, ok := u.cfg.Engine.(userLister); ok {
		return engine.Users(ctx, mountpoint)
	}
	if u.cfg.Helper.Socket == "" {
		return u.processes.Of(ctx, mountpoint)
	}
	device, err := zfs.DeviceOf(mountpoint)
	if err != nil {
		return nil, err
	}
	return privsep.Client{Socket: u.cfg.Helper.Socket}.Holders(ctx, device)
}

// containers finds the containers that would keep a replica open after the programs that are bound to it have stopped.
type containers struct {
	cfg     Config
	workers *workers
}

// unbound names those of a replica, and of the members below it.
func (c containers) unbound(ctx context.Context, replicaID string) ([]string, error) {
	top := c.workers.assignment(replicaID)
	if _, own := c.cfg.Engine.(userLister); own || top == nil {
		return nil, nil
	}
	return openTargets(c.cfg).Unbound(ctx, cmp.Or(top.GetGroupReplicaId(), replicaID), c.mountpointsFrom(top))
}

func (c containers) mountpointsFrom(top *tarnv1.Assignment) []string {
	dirs := []string{c.workers.report(top.GetReplicaId()).GetMountpoint()}
	if top.GetGroupId() == "" {
		return dirs
	}
	for _, m := range c.workers.assignments() {
		below := m.GetGroupReplicaId() == top.GetReplicaId() || strings.HasPrefix(m.GetDataset(), top.GetDataset()+"/")
		if below && m.GetGroupId() == top.GetGroupId() {
			dirs = append(dirs, c.workers.report(m.GetReplicaId()).GetMountpoint())
		}
	}
	return dirs
}
