package hostparts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"tarn/agent/conf"
	"tarn/agent/export"
	"tarn/agent/privsep"
	"tarn/internal/mounts"
	"tarn/zfs"
)

// Users finds the processes and NFS clients that prevent a share from being unmounted.
type Users struct {
	cfg       conf.Config
	processes *zfs.Users
}

// NewUsers returns a Users that asks the helper, if the host has one, and otherwise reads /proc itself.
func NewUsers(cfg conf.Config) Users { return Users{cfg: cfg, processes: zfs.NewUsers()} }

// Of lists the processes and NFS clients that would keep a share busy even after it is unexported. It
// omits servers that close their files on unexport. If the agent itself exports through the kernel's
// server, it lists that server's clients only once the export is withdrawn.
func (u Users) Of(ctx context.Context, mountpoint string, withdrawn bool) ([]string, error) {
	list, err := u.Local(ctx, mountpoint)
	if u.cfg.ListUsers != nil || u.cfg.Export.Server == conf.ExportKernel && !withdrawn {
		return list, err
	}
	clients, unread := u.kernelClients(ctx, mountpoint)
	return append(list, clients...), errors.Join(err, unread)
}

// Local lists the processes with open files on the mountpoint, except this process and NFS-Ganesha.
func (u Users) Local(ctx context.Context, mountpoint string) ([]string, error) {
	list, err := u.openOn(ctx, mountpoint)
	self := fmt.Sprintf("pid %d ", os.Getpid())
	return slices.DeleteFunc(list, func(user string) bool {
		return strings.HasPrefix(user, self) || strings.HasSuffix(user, "(ganesha.nfsd)")
	}), err
}

// kernelClients lists the clients of the kernel's NFS server that use the mountpoint. Programs other
// than tarn may export through that server, too.
func (u Users) kernelClients(ctx context.Context, mountpoint string) ([]string, error) {
	if u.cfg.Helper.Socket == "" {
		return export.KernelClients(export.KernelConfig{}, mountpoint)
	}
	return privsep.Client{Socket: u.cfg.Helper.Socket}.KernelClients(ctx, mountpoint)
}

func (u Users) openOn(ctx context.Context, mountpoint string) ([]string, error) {
	if u.cfg.ListUsers != nil {
		return u.cfg.ListUsers(ctx, mountpoint)
	}
	if u.cfg.Helper.Socket == "" {
		return u.processes.Of(ctx, mountpoint)
	}
	table, err := mounts.Current() // the agent's user may not reach the directory
	m, isMounted := table.At(mountpoint)
	if !isMounted {
		return nil, err
	}
	return privsep.Client{Socket: u.cfg.Helper.Socket}.Holders(ctx, m.Device)
}
