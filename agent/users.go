package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"tarn/agent/export"
	"tarn/agent/privsep"
	"tarn/zfs"
)

// users finds who keeps shares from being unmounted.
type users struct {
	cfg       Config
	processes *zfs.Users
}

// of names who keeps a share from being unmounted after it has been taken away from
// clients. Servers that close what they have open then are not among them, nor their clients
// before it is withdrawn.
func (u users) of(ctx context.Context, mountpoint string, withdrawn bool) ([]string, error) {
	list, err := u.local(ctx, mountpoint)
	if u.cfg.Export.Server == exportKernel && !withdrawn {
		return list, err
	}
	clients, unread := u.kernelClients(ctx, mountpoint)
	return append(list, clients...), errors.Join(err, unread)
}

// local names the processes that have files open, beside this one and NFS-Ganesha.
func (u users) local(ctx context.Context, mountpoint string) ([]string, error) {
	list, err := u.openOn(ctx, mountpoint)
	self := fmt.Sprintf("pid %d ", os.Getpid())
	return slices.DeleteFunc(list, func(user string) bool {
		return strings.HasPrefix(user, self) || strings.HasSuffix(user, "(ganesha.nfsd)")
	}), err
}

// kernelClients are those of the kernel's NFS server, which others may export with, too.
func (u users) kernelClients(ctx context.Context, mountpoint string) ([]string, error) {
	if u.cfg.Helper.Socket == "" {
		return export.KernelClients(export.KernelConfig{}, mountpoint)
	}
	return privsep.Client{Socket: u.cfg.Helper.Socket}.KernelClients(ctx, mountpoint)
}

func (u users) openOn(ctx context.Context, mountpoint string) ([]string, error) {
	if u.cfg.Helper.Socket == "" {
		return u.processes.Of(ctx, mountpoint)
	}
	device, err := zfs.DeviceOf(mountpoint)
	if err != nil {
		return nil, err
	}
	return privsep.Client{Socket: u.cfg.Helper.Socket}.Holders(ctx, device)
}
