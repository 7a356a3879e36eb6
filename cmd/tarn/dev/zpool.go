package dev

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tarn/internal/loop"
)

// diskSize is the size of a pool's backing file, which is sparse.
const diskSize = 8 << 30

const (
	// toolPatience bounds one zpool command; creating a pool on a busy disk takes seconds.
	toolPatience = time.Minute
	// exportPatience is how long an export is retried while the pool is busy.
	exportPatience = 15 * time.Second
)

// disk is the stored record of a pool. It identifies the pool, so that a foreign pool with the same
// name is never touched.
type disk struct {
	Pool string `json:"pool"`
	File string `json:"file"`
	// GUID of the pool; "" while it is being created.
	GUID string `json:"guid"`
}

func (c *Cluster) diskRecord(pool string) string {
	return filepath.Join(c.dir, "run", "pool-"+pool+".json")
}

func (c *Cluster) diskFile(n Node, pool string) string {
	return filepath.Join(c.dataDir(n), "disks", pool+".img")
}

func (c *Cluster) mountRoot(n Node, pool string) string {
	return filepath.Join(c.dataDir(n), "mnt", pool)
}

func (c *Cluster) disk(pool string) (disk, error) {
	var d disk
	data, err := os.ReadFile(c.diskRecord(pool))
	if errors.Is(err, fs.ErrNotExist) {
		return d, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &d)
	}
	if err != nil {
		return d, fmt.Errorf("read record of pool %s: %w", pool, err)
	}
	return d, nil
}

// usePools creates or imports the pools of a host, unless they are already imported.
func (c *Cluster) usePools(ctx context.Context, n Node) error {
	for _, pool := range n.Pools {
		if err := c.usePool(ctx, n, pool); err != nil {
			return fmt.Errorf("pool %s of %s: %w", pool, n.Name, err)
		}
	}
	return nil
}

func (c *Cluster) usePool(ctx context.Context, n Node, pool string) error {
	d, err := c.disk(pool)
	if err != nil {
		return err
	}
	guid, err := c.poolGUID(ctx, n, pool)
	switch {
	case err != nil:
		return err
	case guid != "" && d.GUID == "" && d.Pool == pool:
		// The pool was created but its GUID not recorded. It is ours, because its name contains the
		// cluster's id.
		d.GUID = guid
		return writeJSON(c.diskRecord(pool), d)
	case guid != "" && guid != d.GUID:
		return fmt.Errorf("a pool of this name is there with GUID %s, which is not this cluster's: export it, or make another cluster", guid)
	case guid != "":
		return nil
	case d.GUID != "":
		return c.zpool(ctx, n, "import", "-f", "-d", filepath.Dir(d.File), d.GUID)
	}
	return c.makePool(ctx, n, disk{Pool: pool, File: c.diskFile(n, pool)})
}

func (c *Cluster) makePool(ctx context.Context, n Node, d disk) error {
	if err := os.MkdirAll(filepath.Dir(d.File), 0o700); err != nil {
		return err
	}
	// Write the record first, so that the pool is recognized as ours after a crash.
	if err := writeJSON(c.diskRecord(d.Pool), d); err != nil {
		return err
	}
	f, err := os.OpenFile(d.File, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Truncate(diskSize), f.Close()); err != nil {
		return err
	}
	err = c.zpool(ctx, n, "create", "-f", "-O", "canmount=off", "-m", "none", d.Pool, d.File)
	if err != nil {
		return err
	}
	if d.GUID, err = c.poolGUID(ctx, n, d.Pool); err != nil {
		return err
	}
	return writeJSON(c.diskRecord(d.Pool), d)
}

// poolGUID returns the GUID of an imported pool, or "" if there is no pool of that name.
func (c *Cluster) poolGUID(ctx context.Context, n Node, pool string) (string, error) {
	out, err := c.output(ctx, n, "zpool", "list", "-H", "-o", "name,guid")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); len(fields) == 2 && fields[0] == pool {
			return fields[1], nil
		}
	}
	return "", nil
}

// exportPools exports the pools of a host. It touches only pools whose GUID matches the record.
func (c *Cluster) exportPools(ctx context.Context, n Node) error {
	var errs []error
	for _, pool := range n.Pools {
		d, err := c.disk(pool)
		if err == nil && d.GUID != "" {
			err = c.exportPool(ctx, n, d)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("export pool %s of %s: %w", pool, n.Name, err))
		}
	}
	return errors.Join(errs...)
}

// exportPool exports a pool. It retries, because file systems stay busy for a moment after their users
// have exited.
func (c *Cluster) exportPool(ctx context.Context, n Node, d disk) error {
	ctx, cancel := context.WithTimeout(ctx, c.Paced(exportPatience))
	defer cancel()
	for {
		guid, err := c.poolGUID(ctx, n, d.Pool)
		if err == nil && guid != d.GUID {
			return nil
		}
		if err == nil {
			c.settlePool(ctx, n, d.Pool)
			err = c.zpool(ctx, n, "export", d.Pool)
		}
		if err == nil {
			continue // verify that the pool is gone
		}
		if loop.Sleep(ctx, pollEvery) != nil {
			return err
		}
	}
}

// settleAsks is the number of statfs calls on a file system before it is unmounted. Each reply proves
// that zfs-fuse has read more of the kernel's queued requests.
const settleAsks = 8

// settleTime is the timeout of settlePool, in case the daemon hangs.
const settleTime = time.Second

// settlePool gives zfs-fuse time to process pending file closes, because an unmount before that hangs
// the daemon (zfs/settle.go). Errors are ignored: the export that follows reports them.
func (c *Cluster) settlePool(ctx context.Context, n Node, pool string) {
	if c.layout.Engine != ZFSFuse {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, c.Paced(settleTime))
	asked := make(chan struct{})
	go func() { // a process that is blocked on a hung daemon cannot be killed, so do not wait for it
		defer cancel()
		defer close(asked)
		c.statMounts(ctx, n, pool)
	}()
	select {
	case <-asked:
	case <-ctx.Done():
	}
}

func (c *Cluster) statMounts(ctx context.Context, n Node, pool string) {
	list, err := c.output(ctx, n, "zfs", "list", "-H", "-o", "mounted,mountpoint", "-r", pool)
	if err != nil {
		return
	}
	for line := range strings.Lines(list) {
		if dir, mounted := strings.CutPrefix(strings.TrimRight(line, "\n"), "yes\t"); mounted {
			_, _ = c.output(ctx, n, "stat", append([]string{"-f", "--"}, slices.Repeat([]string{dir}, settleAsks)...)...)
		}
	}
}

func (c *Cluster) zpool(ctx context.Context, n Node, args ...string) error {
	_, err := c.output(ctx, n, "zpool", args...)
	return err
}

// output runs a program on a node's host and returns its standard output.
func (c *Cluster) output(ctx context.Context, n Node, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, toolPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := c.startOnHost(n, cmd)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, strings.TrimSpace(errs.String()))
	}
	return out.String(), nil
}
