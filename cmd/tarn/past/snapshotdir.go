package past

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/naming"
	"tarn/cmd/tarn/command"
	"tarn/internal/mounts"
)

// controlDir is at the top of each file system of the kernel's ZFS, and has its snapshots.
const controlDir = ".zfs"

// mountOf returns the mount in which a path lies.
func mountOf(path string) (mounts.Mount, error) {
	table, err := mounts.Read()
	for _, dir := range ancestors(path) {
		if m, ok := table.At(dir); ok {
			return m, nil
		}
	}
	return mounts.Mount{}, err
}

// unbound returns the path that a file below a bind mount of a dataset has at the dataset's first mount, if the caller can
// reach it there. Otherwise it returns path.
func unbound(path string) string {
	table, _ := mounts.Read() // findStates reports the error
	bound, _ := mountOf(path)
	for _, first := range table {
		if first.Device != bound.Device || first.Root != "/" || bound.Type != "zfs" && bound.Type != "fuse.zfs" {
			continue
		}
		top := filepath.Join(first.Dir, bound.Root)
		here, _ := os.Stat(bound.Dir)
		if there, err := os.Stat(top); err == nil && here != nil && os.SameFile(here, there) {
			return filepath.Join(top, strings.TrimPrefix(path, bound.Dir))
		}
	}
	return path
}

// fromSnapshotDir takes the states from the nearest .zfs/snapshot at or above the path, if there is one.
func (t *Tree) fromSnapshotDir() (err error) {
	for _, dir := range ancestors(t.Path) {
		if t.own, err = t.readSnapshotDir(dir); t.own != nil || err != nil {
			t.findBelow, t.presentOnly = t.findSnapshotDirs, true
			return err
		}
	}
	return nil
}

// readSnapshotDir returns the file system whose top is dir, or nil.
func (t *Tree) readSnapshotDir(dir string) (*fileSystem, error) {
	e, missing, err := t.onDisk(filepath.Join(dir, controlDir, "snapshot"))
	if missing || err != nil || !e.isDir() || !trusted(e.Uid) && !isUnmapped(e.Uid) { // any user can make one of that name
		return nil, err
	}
	open, names, err := e.list()
	if err != nil {
		return nil, err
	}
	t.atClose(open.Close)
	f := &fileSystem{dir: dir, live: !errors.Is(unix.Access(dir, unix.W_OK), unix.EROFS)}
	for _, name := range names {
		f.states = append(f.states, &State{Name: name, Time: timeInName(name), exact: naming.HasTime(name),
			mount: func(ctx context.Context) (*os.File, error) { return enter(ctx, open, name) }})
	}
	slices.SortStableFunc(f.states, func(a, b *State) int { return a.Time.Compare(b.Time) })
	if len(names) == 0 {
		f.unreadable = noSnapshots(dir)
	}
	return f, nil
}

// stalePatience is how long an NFS server may call a snapshot stale that it has just mounted.
const stalePatience = 20 * time.Second

// enter opens a snapshot in .zfs/snapshot. Over NFS, a handle from before the server has mounted it is stale.
func enter(ctx context.Context, snapshots *os.File, name string) (top *os.File, err error) {
	for end, tick := time.Now().Add(stalePatience), time.Tick(100*time.Millisecond); ; <-tick {
		if top, err = openDir(snapshots, name+"/."); err == nil {
			_, own := statIn(top, ".")
			_, inside := statIn(top, TempPrefix) // a name that is not cached makes the client ask the server
			if err = errors.Join(own, inside); !errors.Is(err, unix.ESTALE) {
				return top, nil
			}
			_ = top.Close() // it was only looked at
		}
		if !errors.Is(err, unix.ESTALE) || ctx.Err() != nil || time.Now().After(end) {
			return nil, err
		}
	}
}

// isUnmapped reports whether an owner is the one that NFSv4 or a user namespace shows for a user that it does not know.
func isUnmapped(uid uint32) bool { return uid == 65534 || uid == 1<<32-2 }

// errMayBeMember is about a directory whose files only a server can tell.
var errMayBeMember = errors.New("it may have been a member that has gone since: restore it as root on the server")

// mayBeMountpoint reports whether an empty directory of a state is as ZFS makes one to mount a dataset.
func mayBeMountpoint(e entry) bool {
	var above unix.Stat_t
	isSquashed := unix.Fstat(int(e.dir.Fd()), &above) == nil && above.Uid == e.Uid // its clients' directories have that owner
	isRoots := e.Uid == 0 || isUnmapped(e.Uid) && !isSquashed
	return isRoots && e.Mode&0o022 == 0
}

// findSnapshotDirs looks for members among the present directories below the path. NFS lists no mount before it is entered.
func (t *Tree) findSnapshotDirs(ctx context.Context, depth int) error {
	return filepath.WalkDir(t.Path, func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() || dir == t.Path {
			return ctx.Err() // a directory that is gone or closed has no member
		}
		if d.Name() == controlDir {
			return fs.SkipDir
		}
		if _, err := os.Lstat(filepath.Join(dir, controlDir)); err == nil && t.below[dir] == nil {
			if f, _ := t.readSnapshotDir(dir); f != nil {
				t.below[dir] = f
			}
		}
		if len(below(t.Path, dir)) == depth {
			return fs.SkipDir
		}
		return nil
	})
}

// stamp matches the time in the names that tarn, sanoid, zrepl and zfs-auto-snapshot give. They use UTC by default.
var stamp = regexp.MustCompile(`[._-](\d{4})-?(\d\d)-?(\d\d)[T_-](\d\d)[:-]?(\d\d)(?:[:-]?(\d\d))?`)

// timeInName returns the time in the name of a snapshot, or zero.
func timeInName(name string) time.Time {
	parts := stamp.FindStringSubmatch(name)
	if parts == nil || strings.HasPrefix(name, naming.UserPrefix) || strings.HasPrefix(name, naming.RetiredPrefix) {
		return time.Time{}
	}
	at, _ := time.Parse("20060102150405", (strings.Join(parts[1:], "") + "00")[:14])
	return at
}

func noSnapshots(dir string) error {
	return command.Fail(command.ExitNotFound, "the file system at %s has no snapshots", command.Printable(dir)).
		Next("`tarn replicate` makes a dataset a share with a history; a share gets one with `tarn share set SHARE --keep POLICY`")
}

// noStates explains why a path has no states. copies are the paths of the shares that this machine has.
func noStates(path string, m mounts.Mount, copies []string) error {
	switch server, exported, _ := strings.Cut(m.Source, ":/"); {
	case strings.HasPrefix(m.Type, "nfs"):
		return command.Fail(command.ExitRefused, "the NFS server %s shows no .zfs/snapshot at or above %s", command.Printable(server), command.FileWord(path)).
			Next("run the command as root on the server, with the path that the file has there: tarn file history %s", command.FileWord(filepath.Join("/", exported, strings.TrimPrefix(path, m.Dir))))
	case m.Type == "fuse.zfs":
		return needsRoot("zfs-fuse has no .zfs/snapshot")
	case len(copies) > 0:
		return command.Fail(command.ExitNotFound, "%s is on no share", command.FileWord(path)).Next("this machine has the shares at %s", command.SomeOf(copies))
	}
	return command.Fail(command.ExitNotFound, "%s is on no share", command.FileWord(path)).Next("run the command on a server of the share, or on an NFS client; `tarn list` shows the shares")
}

func needsRoot(why string) error {
	return command.Fail(command.ExitNotAllowed, "%s, so only root can read the states", why).Next("repeat the command with sudo")
}
