package dev

import (
	"context"
	"errors"
	"fmt"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
)

// checkWritable returns an error, with its remedy, unless this machine can serve writable shares on
// the given ZFS implementation.
func checkWritable(m probe, engine string) error {
	switch {
	case !m.root:
		return errors.New("--writable runs GlusterFS, which needs root: repeat the command with sudo")
	case engine == ZFSFuse:
		return errors.New("--writable needs extended attributes, which zfs-fuse lacks: use --storage dir, or load the kernel's ZFS")
	}
	cfg := conf.Config{Writable: conf.WritableConfig{Engine: conf.EngineGlusterFS}}
	if err := hostparts.CheckWritable(context.Background(), cfg.Defaults()); err != nil {
		return fmt.Errorf("--writable: %w", err)
	}
	return nil
}

// Writable reports whether the cluster was created with Options.Writable.
func (c *Cluster) Writable() bool { return c.layout.Writable }

// writableConfig returns an agent's [writable] table. Clusters on one machine have the same addresses,
// so each of the 200 port ranges that freeBase tries has its own 100 ports for NFS servers.
func writableConfig(n Node) map[string]any {
	first := 12000 + n.Port/10%200*100
	return map[string]any{"engine": conf.EngineGlusterFS, "listen": n.IP, "ports": fmt.Sprintf("%d-%d", first, first+99)}
}
