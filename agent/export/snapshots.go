package export

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
)

// ZFS mounts a snapshot below these directories of a share when a client enters it. To the kernel's
// NFS server each such mount is another file system, which needs an export of its own.
const (
	controlDir  = "/.zfs"
	snapshotDir = controlDir + "/snapshot/"
)

// maxBrowsable is the largest number of exports with which Kernel also exports snapshots. The limit
// exists because rpc.mountd reads the mount table once per export with crossmnt, on every upcall for a
// file handle.
const maxBrowsable = 100

// hasSnapshotDir reports whether a file system of the kernel's ZFS is mounted at mountpoint and has an
// accessible .zfs directory.
func hasSnapshotDir(mountpoint string) bool {
	table, _ := mounts.Current()
	if !slices.ContainsFunc(table, func(m mounts.Mount) bool { return m.Dir == mountpoint && m.Type == "zfs" }) {
		return false
	}
	info, err := os.Lstat(mountpoint + controlDir)
	return err == nil && info.IsDir()
}

// mountedBelow returns the mounts whose directory begins with prefix, the newest first.
func mountedBelow(prefix string) (dirs []string) {
	table, _ := mounts.Current()
	for _, m := range slices.Backward(table) {
		if strings.HasPrefix(m.Dir, prefix) {
			dirs = append(dirs, m.Dir)
		}
	}
	return dirs
}

// mountedSnapshots returns the directories of those named snapshots of a share that are mounted.
func mountedSnapshots(mountpoint string, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return slices.DeleteFunc(mountedBelow(mountpoint+snapshotDir), func(dir string) bool {
		return !slices.Contains(names, strings.TrimPrefix(dir, mountpoint+snapshotDir))
	})
}

// unmountEach unmounts dirs and ignores failures: a remaining mount keeps its snapshot or share busy,
// which is reported later.
func unmountEach(dirs []string) {
	for _, dir := range dirs {
		_ = unix.Unmount(dir, unix.UMOUNT_NOFOLLOW)
	}
}

// snapshotEntries returns the client entries for the export of a share's .zfs directory. crossmnt on
// that directory exports the snapshots and no other mount, and nohide lets NFSv3 clients enter them.
// The share's own export cannot have crossmnt, because rpc.mountd resolves no file handle below an
// export whose fsid is a UUID. exportfs requires an fsid for the directory, so it gets a large number.
func snapshotEntries(fsid string, share []kernelEntry) []kernelEntry {
	number := crc32.ChecksumIEEE([]byte(fsid))>>2 | 1<<30
	entries := make([]kernelEntry, len(share))
	for i, e := range share {
		want := slices.DeleteFunc(slices.Clone(e.want), func(option string) bool {
			return strings.HasPrefix(option, "fsid=") || option == "rw" || option == "ro"
		})
		want = append(want, "ro", "crossmnt", "nohide", fmt.Sprint("fsid=", number))
		entries[i] = kernelEntry{client: e.client, options: strings.Join(want, ",") + ",sec=sys", want: want}
	}
	return entries
}

// offer exports a share and, where it can, its snapshots. A share whose snapshots the server refuses
// is served without them.
func (k *Kernel) offer(ctx context.Context, export Export, entries []kernelEntry) error {
	mountpoint := export.Mountpoint
	var snapshots []kernelEntry
	if len(k.table.rows) <= maxBrowsable && hasSnapshotDir(mountpoint) {
		snapshots = snapshotEntries(export.FSID, entries)
	}
	if err := k.writeFile(mountpoint, entries, snapshots); err != nil {
		return err
	}
	served := k.enforce(ctx, mountpoint, entries)
	err := k.enforce(ctx, mountpoint+controlDir, snapshots)
	if err != nil && snapshots != nil {
		err = errors.Join(k.writeFile(mountpoint, entries, nil), k.enforce(ctx, mountpoint+controlDir, nil))
	}
	if served != nil {
		return served
	}
	return err
}

// withdrawSnapshots ends the export of every share's snapshots.
func (k *Kernel) withdrawSnapshots(ctx context.Context) error {
	table, err := k.etab()
	var gone []string
	for _, export := range k.table.list() {
		if clients := table.clientsOf(export.Mountpoint + controlDir); len(clients) > 0 {
			entries, unusable := k.entries(export)
			gone, err = append(gone, clients...), errors.Join(err, unusable, k.writeFile(export.Mountpoint, entries, nil))
		}
	}
	return errors.Join(err, k.exportfsEach(ctx, []string{"-u"}, gone))
}

// releaseSnapshots ends the clients' open files in the snapshots mounted at dirs, and unmounts them as
// soon as the kernel's caches drop them; see settle. A snapshot that stays mounted keeps itself and
// its share busy, which the caller notices later.
func (k *Kernel) releaseSnapshots(ctx context.Context, dirs []string) {
	if len(dirs) == 0 {
		return
	}
	over, cancel := context.WithTimeout(ctx, settlePatience+k.flushBacklog())
	defer cancel()
	for ticker := time.Tick(settlePoll); over.Err() == nil; <-ticker {
		dirs = slices.DeleteFunc(dirs, func(dir string) bool {
			_ = k.unlockOne(dir)
			return !errors.Is(unix.Unmount(dir, unix.UMOUNT_NOFOLLOW), unix.EBUSY)
		})
		if len(dirs) == 0 {
			return
		}
		if k.flushable() {
			_ = k.exportfs(ctx, []string{"-f"})
		}
	}
}

// refusalPoll is the interval of forgetRefusedSnapshots.
const refusalPoll = 2 * time.Second

// forgetRefusedSnapshots flushes the server's caches if they call the file system of a mounted snapshot
// unknown. rpc.mountd gives that answer when a client presents a handle while the snapshot is not
// mounted, and the kernel would repeat it to all clients for half an hour.
func (k *Kernel) forgetRefusedSnapshots(ctx context.Context) {
	cache, _ := os.ReadFile(filepath.Join(k.config.Caches, "nfsd.fh", "content"))
	var refused string
	for line := range strings.Lines(string(cache)) {
		if strings.HasPrefix(line, "# ") { // the kernel marks negative entries so
			refused += line
		}
	}
	if refused == "" {
		return
	}
	table, _ := mounts.Current()
	for _, m := range table {
		var fs unix.Statfs_t
		if m.Type != "zfs" || !strings.Contains(m.Dir, snapshotDir) || unix.Statfs(m.Dir, &fs) != nil {
			continue
		}
		// rpc.mountd makes the UUID from the two words of f_fsid; the cache prints its words byte-swapped.
		key := fmt.Sprintf(" 0x%08x%08x", bits.ReverseBytes32(uint32(fs.Fsid.Val[0])), bits.ReverseBytes32(uint32(fs.Fsid.Val[1])))
		if strings.Contains(refused, key) && k.flushable() {
			_ = k.exportfs(ctx, []string{"-f"}) // a failure is retried at the next poll
			return
		}
	}
}

// shareOfPath returns the share that a path of the kernel's caches lies in.
func shareOfPath(dir string) string {
	if above := path.Dir(dir) + "/"; strings.HasSuffix(above, snapshotDir) {
		return strings.TrimSuffix(above, snapshotDir)
	}
	return strings.TrimSuffix(dir, controlDir)
}
