package hostparts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"tarn/agent/barrier"
	"tarn/agent/conf"
	"tarn/agent/endpoint"
	"tarn/agent/export"
	"tarn/agent/replicate"
	tarnv1 "tarn/proto/tarn/v1"
)

// Exporter serves shares to clients. Run keeps the necessary servers running until its context ends.
type Exporter interface {
	replicate.Exporter
	Run(ctx context.Context) error
	List(ctx context.Context) ([]export.Export, error)
	// Dismiss, Renew and Features are documented at endpoint.Host.
	Dismiss(ctx context.Context, fsid string) error
	Renew(ctx context.Context, ends map[string]time.Duration) ([]endpoint.Status, error)
	Features(ctx context.Context) (map[string]string, error)
}

// OpenExports creates the host's main NFS server and wraps it in an endpoint.Host, which adds service
// addresses and share servers.
func OpenExports(cfg conf.Config, serving func(string, bool) bool, log *slog.Logger) (*endpoint.Host, error) {
	own, err := openServer(cfg, serving, log)
	if err != nil {
		return nil, err
	}
	return endpoint.NewHost(own, endpoint.Config{
		Dir: endpoint.DirOf(cfg.DataDir), Records: filepath.Join(cfg.DataDir, conf.EndpointRecords), Interfaces: cfg.Interfaces,
		FenceServers: cfg.Fence.Class == conf.ClassKernel, Clock: cfg.Clock, Logger: log,
		Open: func(p endpoint.Place) (endpoint.Server, error) {
			return openServerAt(p, cfg, serving, log.With("address", p.Address))
		},
	})
}

// openServerAt creates an NFS server of the configured kind for one endpoint.
func openServerAt(p endpoint.Place, cfg conf.Config, serving func(string, bool) bool, log *slog.Logger) (endpoint.Server, error) {
	e, host := cfg.Export, p.Address.String()
	table := TableOf(p.Dir, e.Server)
	listen := netip.AddrPortFrom(netip.PrefixFrom(p.Address, 0).Masked().Addr(), 2049)
	switch e.Server {
	case conf.ExportEmbedded:
		return export.NewEmbedded(export.EmbeddedConfig{
			Table: table, Key: filepath.Join(cfg.DataDir, "nfs.key"), Host: host, Listen: listen.String(), Namespace: p.Namespace,
			Serving: serving, AnyPort: e.AnyPort, Logger: log,
		})
	case conf.ExportKernel:
		return export.NewNfsd(export.NfsdConfig{
			Table: table, Dir: p.Dir, Host: host, Namespace: p.Namespace, Threads: cmp.Or(e.Threads, 8), Grace: p.Grace, AnyPort: e.AnyPort, Logger: log,
			Clients: p.Clients, Awaited: p.Awaited,
		})
	case conf.ExportGanesha:
		return export.NewGanesha(export.GaneshaConfig{
			Table: table, Dir: filepath.Join(p.Dir, "ganesha"), Host: host, Listen: listen, Namespace: p.Namespace,
			AnyPort: e.AnyPort, Mounts: cfg.Storage == conf.StorageZFS, Logger: log,
		})
	}
	return nil, fmt.Errorf("export server %q serves no address", e.Server)
}

// openServer creates the host's main NFS server, of the kind that cfg names. Each kind has a separate
// table file, so that it cannot mistake the exports of another kind for its own.
func openServer(cfg conf.Config, serving func(string, bool) bool, log *slog.Logger) (endpoint.Server, error) {
	e := cfg.Export
	table := TableOf(cfg.DataDir, e.Server)
	switch e.Server {
	case conf.ExportNone:
		return export.NewDirectory(export.DirectoryConfig{File: filepath.Join(cfg.DataDir, "exports.json"), Host: cfg.ExportHost})
	case conf.ExportEmbedded:
		return export.NewEmbedded(export.EmbeddedConfig{
			Table: table, Key: filepath.Join(cfg.DataDir, "nfs.key"), Host: cfg.ExportHost, Listen: e.Listen,
			Serving: serving, AnyPort: e.AnyPort, Logger: log,
		})
	case conf.ExportKernel:
		return export.NewKernel(export.KernelConfig{Table: table, Host: cfg.ExportHost, Dir: e.ExportsDir, AnyPort: e.AnyPort, Logger: log})
	case conf.ExportGanesha:
		c := export.GaneshaConfig{Table: table, Host: cfg.ExportHost, AnyPort: e.AnyPort, Exports: e.ExportsDir, Bus: e.Bus, Mounts: cfg.Storage == conf.StorageZFS, Logger: log}
		if e.Listen != "" {
			var err error
			if c.Listen, err = netip.ParseAddrPort(e.Listen); err != nil {
				return nil, fmt.Errorf("export.listen: %w", err)
			}
			c.Dir = filepath.Join(cfg.DataDir, "ganesha")
		}
		return export.NewGanesha(c)
	}
	return nil, fmt.Errorf("this build has no export server %q", e.Server)
}

// TableOf returns the file in dir in which one kind of server records its exports.
func TableOf(dir, server string) string { return filepath.Join(dir, "exports-"+server+".json") }

// CheckExports returns an error if the kernel's NFS server could not serve the replicas of some pool.
func CheckExports(layout conf.Layout) error {
	for _, p := range layout.Pools {
		dir := cmp.Or(p.Mountpoint, "/"+layout.Root(p.Name))
		if info, err := os.Stat(dir); err == nil && !barrier.PassesNFS(info) {
			return fmt.Errorf("NFSv4 clients cannot pass through %s: run `chgrp %[2]d %[1]s; chmod g+x %[1]s`", dir, barrier.AnonymousGroup)
		}
		if err := export.KernelObstacle(export.KernelConfig{}, dir+"/REPLICA"); err != nil {
			return err
		}
	}
	return nil
}

// KernelConfig says where the kernel's NFS server has its exports, whichever server tarn uses.
func KernelConfig(settings conf.ExportConfig) export.KernelConfig {
	if settings.Server != conf.ExportKernel {
		return export.KernelConfig{}
	}
	return export.KernelConfig{Dir: settings.ExportsDir}
}

// HasPaths reports whether the host's datasets are in the kernel's table of mounts.
func HasPaths(cfg conf.Config) bool {
	return cfg.Storage == conf.StorageZFS && cfg.ListUsers == nil
}

// Unexported returns inplace.Config.Unexported for a host's NFS server. Only NFS-Ganesha exports excluded datasets.
func Unexported(cfg conf.Config, server func() Exporter) func(context.Context, string, func() error) error {
	if cfg.Export.Server != conf.ExportGanesha {
		return nil
	}
	return func(ctx context.Context, dir string, unmount func() error) error {
		err := server().Remove(ctx, dir)
		if err == nil {
			err = unmount()
		}
		if err != nil {
			_, _, open := server().Apply(ctx, dir, &tarnv1.Exports{Cover: true}, true)
			return errors.Join(err, open)
		}
		return nil
	}
}
