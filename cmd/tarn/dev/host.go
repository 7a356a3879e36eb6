package dev

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"tarn/internal/loop"
)

// daemonPatience is how long a new zfs-fuse daemon may take to answer.
const daemonPatience = 15 * time.Second

// storageOf returns the storage node that serves a host's pools. ok is false with the kernel's ZFS and
// with storage dir.
func (c *Cluster) storageOf(host string) (n Node, ok bool) {
	for _, n := range c.layout.Nodes {
		if n.Kind == Storage && n.Host == host {
			return n, true
		}
	}
	return Node{}, false
}

// startOnHost starts cmd in the namespaces of n's host. With zfs-fuse, a host's mounts are visible
// only in the mount namespace of its daemon.
func (c *Cluster) startOnHost(n Node, cmd *exec.Cmd) error {
	host := n.Name
	if n.Kind == Storage {
		host = n.Host
	}
	start := cmd.Start
	if c.enter != nil {
		start = func() error {
			if err := c.enter(n, cmd); err != nil {
				return fmt.Errorf("enter %s: %w", host, err)
			}
			return cmd.Start()
		}
	}
	storage, apart := c.storageOf(host)
	if !apart || n.Kind == Control {
		if c.enter == nil {
			return start()
		}
		return onThread(start)
	}
	p := c.process(storage.Name)
	if p.state() == "" {
		return fmt.Errorf("%s is down, and with it the file systems of %s: tarn dev start %s", storage.Name, host, host)
	}
	return inNamespaceOf(p.PID, start)
}

// startStorage makes an agent's pools usable. If the zfs-fuse daemon has to be started, the agent is
// terminated first, because the previous daemon's mounts are gone.
func (c *Cluster) startStorage(ctx context.Context, agent Node) error {
	if c.layout.Engine == "" {
		return nil
	}
	if storage, apart := c.storageOf(agent.Name); apart && c.process(storage.Name).state() == "" {
		if err := c.Terminate(ctx, agent.Name); err != nil {
			return err
		}
		if err := c.spawn(storage); err != nil {
			return err
		}
		if err := c.awaitDaemon(ctx, storage); err != nil {
			return err
		}
	}
	return c.usePools(ctx, agent)
}

func (c *Cluster) awaitDaemon(ctx context.Context, storage Node) error {
	ctx, cancel := context.WithTimeout(ctx, daemonPatience)
	defer cancel()
	for {
		_, err := c.output(ctx, storage, "zpool", "list", "-H")
		if err == nil {
			return nil
		}
		if loop.Sleep(ctx, pollEvery) != nil {
			return fmt.Errorf("%s does not answer: %w; the end of %s:\n%s", storage.Name, err, c.LogFile(storage.Name), c.LogTail(storage.Name, 10))
		}
	}
}

// stopStorage exports a host's pools and terminates its zfs-fuse daemon, with all processes left in
// its namespace, such as the NFS server of a killed agent.
func (c *Cluster) stopStorage(ctx context.Context, agent Node) error {
	if c.layout.Engine == "" {
		return nil
	}
	storage, apart := c.storageOf(agent.Name)
	if !apart {
		return c.exportPools(ctx, agent)
	}
	p := c.process(storage.Name)
	if p.state() == "" {
		return nil
	}
	if err := p.signal(syscall.SIGCONT); ignoreDone(err) != nil {
		return err
	}
	if err := c.emptyNamespace(ctx, p.PID); err != nil {
		return fmt.Errorf("end what is left on %s: %w", agent.Name, err)
	}
	// Terminate the daemon even if a pool is too busy to export: pools survive that like a crash.
	errs := c.exportPools(ctx, agent)
	return errors.Join(errs, c.terminateProcess(ctx, storage.Name))
}

// emptyNamespace terminates every process in a daemon's mount namespace except the daemon.
func (c *Cluster) emptyNamespace(ctx context.Context, daemon int) error {
	begun := time.Now()
	for {
		left, err := namespacePeers(daemon)
		if err != nil || len(left) == 0 {
			return err
		}
		sig := syscall.SIGTERM
		if time.Since(begun) > stopPatience {
			sig = syscall.SIGKILL
		}
		for _, p := range left {
			if err := errors.Join(ignoreDone(p.signal(sig)), ignoreDone(p.signal(syscall.SIGCONT))); err != nil {
				return err
			}
		}
		if loop.Sleep(ctx, pollEvery) != nil {
			return ctx.Err()
		}
	}
}

// namespacePeers returns the other processes in the mount namespace of pid. It returns none if that is
// also the namespace of this process.
func namespacePeers(pid int) ([]process, error) {
	ns, err := mountNamespace(pid)
	if err != nil {
		return nil, err
	}
	own, err := mountNamespace(os.Getpid())
	if err != nil || own == ns {
		return nil, err
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	var all []process
	for _, e := range entries {
		id, err := strconv.Atoi(e.Name())
		if err != nil || id == pid {
			continue
		}
		p := process{PID: id}
		if p.Started, _, err = procState(id); err != nil {
			continue // it has exited meanwhile
		}
		if other, err := mountNamespace(id); err == nil && other == ns && p.state() != "" {
			all = append(all, p)
		}
	}
	return all, nil
}

func mountNamespace(pid int) (string, error) { return os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid)) }

// See translates a path on a node into the path under which this process can reach it.
func (c *Cluster) See(node, path string) (string, error) {
	n, err := c.Node(node)
	if err != nil {
		return "", err
	}
	storage, apart := c.storageOf(n.Name)
	if !apart {
		return path, nil
	}
	p := c.process(storage.Name)
	if p.state() == "" {
		return "", fmt.Errorf("%s is down, and with it the file systems of %s", storage.Name, node)
	}
	return seenFrom(p.PID, path), nil
}

// Command runs cmd on a node's host, where its pools and mounts are visible, and waits for it. The
// caller sets up cmd's input and output.
func (c *Cluster) Command(node string, cmd *exec.Cmd) error {
	n, err := c.Node(node)
	if err != nil {
		return err
	}
	if err := c.startOnHost(n, cmd); err != nil {
		return err
	}
	return cmd.Wait()
}

// Engine returns the ZFS implementation in use: "openzfs", "zfs-fuse", or "" for storage dir.
func (c *Cluster) Engine() string { return c.layout.Engine }

// program returns the command line of a node.
func (c *Cluster) program(n Node) []string {
	if n.Kind == Storage {
		// Turn off the kernel's attribute and entry caches, so that received changes are visible at
		// once.
		return []string{"zfs-fuse", "--no-daemon", "--no-kstat-mount", "--max-arc-size", "64", "-a", "0", "-e", "0"}
	}
	return []string{c.binary, string(n.Kind), "--config", c.configFile(n)}
}

// PoolsLeft returns the pools of this cluster that are still imported.
func (c *Cluster) PoolsLeft(ctx context.Context) ([]string, error) {
	var left []string
	if c.layout.Engine != OpenZFS {
		return nil, nil // pools of zfs-fuse disappear with their daemons
	}
	for _, n := range c.layout.of(Agent) {
		for _, pool := range n.Pools {
			d, err := c.disk(pool)
			if err != nil {
				return nil, err
			}
			guid, err := c.poolGUID(ctx, n, pool)
			if err != nil {
				return nil, err
			}
			if guid != "" && guid == d.GUID {
				left = append(left, pool)
			}
		}
	}
	return left, nil
}

// poolName returns a pool name that contains the cluster's id, because with the kernel's ZFS pool
// names must be unique on the machine.
func poolName(base string, agent int, id string) string {
	return strings.Join([]string{base, strconv.Itoa(agent), id}, "-")
}
