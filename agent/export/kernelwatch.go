package export

import (
	"bytes"
	"context"
	"errors"
	"os"
	"time"
)

// restoreRetry is the pause after a failure to restore the exports.
const restoreRetry = 20 * time.Second

// Run undoes the changes that other programs make to tarn's exports, until ctx ends. It also keeps mounted snapshots
// reachable, and the clients of removed exports from waiting for those of others.
func (k *Kernel) Run(ctx context.Context) error {
	var compared fileStamp
	var failed time.Time
	for ticker := time.Tick(refusalPoll); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker:
		}
		k.forgetRefusedSnapshots(ctx)
		k.mu.Lock()
		k.answerOpenQuestions()
		if now := stampOf(k.config.Etab); now != compared && time.Since(failed) >= restoreRetry {
			if err := k.restore(ctx); err != nil {
				k.config.Logger.Warn("another program has changed the export of a share, and that could not be undone", "err", err)
				failed = time.Now()
			} else {
				compared = now
			}
		}
		k.mu.Unlock()
	}
}

// restore compares the server's table with tarn's exports, and enforces those that differ. After `exportfs -ra`, a line
// of /etc/exports replaces tarn's entry for the same client. The caller holds k.mu.
func (k *Kernel) restore(ctx context.Context) error {
	if len(k.table.rows) == 0 || k.checkRunning() != nil {
		return nil
	}
	table, err := k.etab()
	if err != nil {
		return err
	}
	byPath := map[string]etab{}
	for _, line := range table {
		byPath[line.path] = append(byPath[line.path], line)
	}
	for _, export := range k.table.list() {
		err = errors.Join(err, k.restoreOne(ctx, export, byPath[export.Mountpoint]))
	}
	return err
}

// restoreOne grants nothing after a fence: the entries are in force only with the permit, which a fence removes.
func (k *Kernel) restoreOne(ctx context.Context, export Export, have etab) error {
	mountpoint := export.Mountpoint
	entries, err := k.entries(export)
	change := changeAt(have, mountpoint, entries)
	if err != nil || len(change.gone)+len(change.byOptions) == 0 || len(have) == 0 && !k.permitted(mountpoint) {
		return err
	}
	if text, _ := os.ReadFile(k.file(mountpoint)); !bytes.HasPrefix(text, kernelText(mountpoint, entries)) {
		return nil // it was withdrawn, or has yet to be applied with this release's options
	}
	k.config.Logger.Warn("another program has changed the export of a share, which is undone", "path", mountpoint, "removed", change.gone)
	return k.enforce(ctx, mountpoint, entries)
}
