package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"tarn/internal/mounts"
)

// Remove removes the export of a mountpoint and ends the state that NFSv4 clients have there, so that
// it can be unmounted. It is not an error if there is no export. Concurrent removals are batched,
// because each flush of the kernel's caches delays the next; see settle.
func (k *Kernel) Remove(ctx context.Context, mountpoint string) error {
	return k.end(ctx, mountpoint, false)
}

// Suspend is like Remove, but the clients wait until the next Apply, Remove or Dismiss.
func (k *Kernel) Suspend(ctx context.Context, mountpoint string) error {
	return k.end(ctx, mountpoint, true)
}

func (k *Kernel) end(ctx context.Context, mountpoint string, suspend bool) error {
	puts, err := k.remove(ctx, mountpoint, suspend)
	if err == nil {
		// unlock can block in the file system forever, so it runs without k.mu.
		err = k.unlock(mountpoint)
	}
	if err == nil && !suspend {
		err = k.forget(mountpoint, puts)
	}
	if err != nil {
		return fmt.Errorf("remove export %s: %w", mountpoint, err)
	}
	k.settle(ctx, settlePatience+k.flushBacklog(), mountpoint)
	k.releaseSnapshots(ctx, mountedBelow(mountpoint+snapshotDir))
	return nil
}

func (k *Kernel) remove(ctx context.Context, mountpoint string, suspend bool) (puts uint64, err error) {
	r := k.removals.add(mountpoint, suspend)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.removeAll(ctx)
	err = <-r.done
	return r.puts, err
}

func (k *Kernel) removeAll(ctx context.Context) {
	batch, _ := k.removals.take()
	var suspended, withdrawn []string
	for _, r := range batch {
		if r.suspend {
			suspended = append(suspended, r.mountpoint)
		} else {
			withdrawn = append(withdrawn, r.mountpoint)
		}
	}
	failed := map[string]error{}
	if len(suspended) > 0 { // each call reads all exports
		failed = k.suspend(ctx, suspended...)
	}
	if len(withdrawn) > 0 {
		maps.Copy(failed, k.withdraw(ctx, withdrawn...))
	}
	for _, r := range batch {
		r.puts = k.table.puts[r.mountpoint]
		r.done <- failed[r.mountpoint]
	}
}

// forget removes a mountpoint from the table, unless it was exported again; see table.removeSince.
func (k *Kernel) forget(mountpoint string, puts uint64) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	defer k.answerOpenQuestions()
	k.noteEnd(mountpoint)
	return k.table.removeSince(mountpoint, puts)
}

// sever unexports mountpoints and ends the clients' state, without updating the table. It returns the
// errors by mountpoint.
func (k *Kernel) sever(ctx context.Context, mountpoints ...string) map[string]error {
	failed := k.withdraw(ctx, mountpoints...)
	for _, m := range mountpoints {
		if failed[m] == nil {
			failed[m] = k.unlock(m)
		}
	}
	return failed
}

// withdraw unexports mountpoints but leaves the clients' state in place, so it never blocks on a file
// system. It runs exportfs once for all of them, because runs of exportfs serialize. It returns the
// errors by mountpoint.
func (k *Kernel) withdraw(ctx context.Context, mountpoints ...string) map[string]error {
	failed := map[string]error{}
	before, err := k.etab()
	var gone, clear []string
	for _, m := range mountpoints {
		if failed[m] = errors.Join(err, k.dropFile(m)); failed[m] == nil {
			gone, clear = append(gone, before.shareClients(m)...), append(clear, m)
		}
	}
	slices.Sort(gone)
	err = k.exportfsEach(ctx, []string{"-u"}, gone)
	if err != nil && ctx.Err() == nil {
		k.withdrawEach(ctx, clear, failed)
		return failed
	}
	after, unread := k.etab()
	for _, m := range clear {
		if failed[m] = errors.Join(err, unread); failed[m] == nil {
			failed[m] = cmp.Or(k.verify(after, m, nil), k.verify(after, m+controlDir, nil))
		}
	}
	return failed
}

// withdrawEach unexports mountpoints one at a time after exportfs has failed on the batch, so that one
// bad mountpoint does not block the others. It ends with a flush, because a failed exportfs may have
// skipped its own.
func (k *Kernel) withdrawEach(ctx context.Context, mountpoints []string, failed map[string]error) {
	left, err := k.etab()
	for _, m := range mountpoints {
		if clients := left.shareClients(m); err == nil && len(clients) > 0 {
			failed[m] = k.exportfsEach(ctx, []string{"-u"}, clients)
		}
	}
	err = errors.Join(err, k.exportfs(ctx, []string{"-f"}))
	after, unread := k.etab()
	for _, m := range mountpoints {
		if failed[m] = errors.Join(failed[m], err, unread); failed[m] == nil {
			failed[m] = cmp.Or(k.verify(after, m, nil), k.verify(after, m+controlDir, nil))
		}
	}
}

func (k *Kernel) dropFile(mountpoint string) error {
	if err := checkMountpoint(mountpoint); err != nil {
		return err
	}
	return errors.Join(unlessGone(os.Remove(k.file(mountpoint))), unlessGone(os.Remove(k.permitPath(mountpoint))))
}

// argumentBytes limits the size of the arguments of one exportfs. The kernel allows a command line a
// quarter of the stack (2 MiB), minus the environment.
const argumentBytes = 512 << 10

// exportfsEach runs exportfs with flags on all args, split into runs of at most argumentBytes.
func (k *Kernel) exportfsEach(ctx context.Context, flags, args []string) error {
	var errs []error
	for len(args) > 0 {
		n, size := 1, len(args[0])
		for n < len(args) && size+len(args[n]) < argumentBytes {
			size += len(args[n])
			n++
		}
		errs = append(errs, k.exportfs(ctx, append(slices.Clone(flags), args[:n]...)))
		args = args[n:]
	}
	return errors.Join(errs...)
}

// unlock ends the locks and the NFSv4 state of a share and of its mounted snapshots.
func (k *Kernel) unlock(mountpoint string) error {
	for _, dir := range mountedBelow(mountpoint + snapshotDir) {
		_ = k.unlockOne(dir) // ZFS may have unmounted it meanwhile; if not, the share stays busy
	}
	return k.unlockOne(mountpoint)
}

// unlockOne ends the locks and the NFSv4 state of a file system. The kernel acts on
// the whole of it, hence only on one that is mounted at mountpoint itself.
func (k *Kernel) unlockOne(mountpoint string) error {
	if mounted(mountpoint) != nil || k.checkRunning() != nil {
		return nil // no client can have state there
	}
	f, err := os.OpenFile(filepath.Join(k.config.Proc, "unlock_filesystem"), os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("end the state of clients: %w", err)
	}
	_, err = f.WriteString(escapeSpaces(mountpoint) + "\n")
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("end the state of clients: %w", err)
	}
	return k.expire(mountpoint)
}

// Remove waits for the kernel's caches for settlePatience plus the flush backlog, of which at most
// longestBacklog counts. It polls every settlePoll.
const (
	settlePatience = 10 * time.Second
	longestBacklog = 30 * time.Second
	settlePoll     = 50 * time.Millisecond
)

// settle waits until the kernel's caches have dropped a mountpoint, because a cache entry blocks the
// unmount. exportfs flushes the caches, but the kernel timestamps flushes in whole seconds: a second
// flush within one second is dated a second later, and releases nothing until then. So after a burst
// of changes, waiting is better than trying to unmount (zfs mount and zfs unmount run exportfs too,
// the latter twice when it fails). Clients are already refused during the wait.
func (k *Kernel) settle(ctx context.Context, patience time.Duration, mountpoint string) {
	k.settleEach(ctx, patience, []string{mountpoint}, func(string) {})
}

// settleEach is like settle for several mountpoints. It calls free for each one as soon as the caches
// have dropped it, or at the timeout.
func (k *Kernel) settleEach(ctx context.Context, patience time.Duration, mountpoints []string, free func(mountpoint string)) {
	over, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	ticker := time.Tick(settlePoll)
	left := slices.Clone(mountpoints)
	look := func() bool {
		known := k.cachedPaths()
		left = slices.DeleteFunc(left, func(m string) bool {
			if !known[m] {
				free(m)
			}
			return !known[m]
		})
		return len(left) == 0
	}
	for !look() {
		// A failed flush is retried. If all fail, the caller notices when it unmounts.
		if k.flushable() && k.exportfs(ctx, []string{"-f"}) == nil && look() {
			return
		}
		select {
		case <-over.Done(): // a flush in progress uses ctx, so the timeout does not abort it
			for _, m := range left {
				free(m)
			}
			return
		case <-ticker:
		}
	}
}

// cachedPaths returns the paths in the kernel's export caches. For a path of a snapshot it also
// includes the share's mountpoint.
func (k *Kernel) cachedPaths() map[string]bool {
	known := map[string]bool{}
	for _, cache := range []string{"nfsd.fh", "nfsd.export"} {
		data, err := os.ReadFile(filepath.Join(k.config.Caches, cache, "content"))
		if err != nil {
			continue // no server, no cache
		}
		for line := range strings.Lines(string(data)) {
			for field := range strings.FieldsSeq(line) {
				if field[0] == '/' {
					dir := mounts.Unescape(field)
					known[dir], known[shareOfPath(dir)] = true, true
				}
			}
		}
	}
	return known
}

// flushable reports whether the last flush is dated in the past, so that a new one takes effect at
// once.
func (k *Kernel) flushable() bool {
	at, known := k.lastFlush()
	return known && at.Unix() < time.Now().Unix()
}

// flushBacklog returns how far in the future the last flush is dated. The kernel releases no cache
// entry before then.
func (k *Kernel) flushBacklog() time.Duration {
	at, _ := k.lastFlush()
	return min(max(time.Until(at), 0), longestBacklog)
}

func (k *Kernel) lastFlush() (at time.Time, known bool) {
	data, err := os.ReadFile(filepath.Join(k.config.Caches, "nfsd.export", "flush"))
	if err != nil {
		return time.Time{}, false
	}
	seconds, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
	return time.Unix(seconds, 0), err == nil
}
