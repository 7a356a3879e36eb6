package dev

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/agent"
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
	cfg := agent.Config{Writable: agent.WritableConfig{Engine: agent.EngineGlusterFS}}
	if err := cfg.Defaults().CheckWritable(context.Background()); err != nil {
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
	return map[string]any{"engine": agent.EngineGlusterFS, "listen": n.IP, "ports": fmt.Sprintf("%d-%d", first, first+99)}
}

// stopEngine ends the processes and the mounts that a killed agent has left of its writable shares.
func (c *Cluster) stopEngine(ctx context.Context, n Node) error {
	if !c.layout.Writable {
		return nil
	}
	dir := c.dataDir(n) + "/"
	if err := endAll(ctx, 0, func() ([]process, error) { return engineProcesses(dir) }); err != nil {
		return fmt.Errorf("end the processes that %s has left: %w", n.Name, err)
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	for line := range strings.Lines(string(mounts)) {
		if f := strings.Fields(line); len(f) > 2 && f[2] == "fuse.glusterfs" {
			// The kernel writes white space and backslashes as octal escapes.
			if path, _ := strconv.Unquote(`"` + f[1] + `"`); strings.HasPrefix(path, dir) {
				err = errors.Join(err, unix.Unmount(path, unix.MNT_DETACH))
			}
		}
	}
	return err
}

// engineProcesses returns the programs of the engine that have dir in their arguments.
func engineProcesses(dir string) ([]process, error) {
	return findProcesses(func(pid int) bool {
		cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // empty if it has exited
		program, args, _ := strings.Cut(string(cmdline), "\x00")
		return strings.Contains(args, dir) && slices.Contains([]string{"glusterfsd", "glusterfs", "ganesha.nfsd", "dbus-daemon"}, filepath.Base(program))
	})
}
