package gluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"tarn/agent/netns"
	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

const volumeIDAttribute = "trusted.glusterfs.volume-id"

func (r *replica) brick() string       { return r.mountpoint + "/brick" }
func (r *replica) indices() string     { return r.brick() + "/.glusterfs/indices" }
func (r *replica) brickSocket() string { return r.dir + "/brick" }

// runBrick prepares the brick's directory, and runs the brick while its slot is in use.
func (r *replica) runBrick(ctx context.Context) error {
	established := r.holds(func() bool { return r.want.GetEstablished() })
	err := r.prepare(established)
	rooted := r.readRootRevision()
	r.update(func() { r.ready, r.rooted = err == nil, rooted })
	if err != nil {
		return err
	}
	inUse := func() bool { return r.inUse(r.slot) }
	if !r.holds(inUse) {
		r.setFailure(partBrick, nil)
		r.await(ctx, inUse)
		return nil
	}
	if !established { // no other brick exists yet
		if err := r.setRoot(func(change func(string) error) error { return change(r.brick()) }); err != nil {
			return err
		}
	}
	ctx, cancel := r.while(ctx, inUse)
	defer cancel()
	t := r.newTask(ctx, partBrick, netns.Host, nil)
	t.dir = r.brick() // it uses a relative path if the absolute one is too long (MAKE_REAL_PATH)
	defer r.update(func() { r.barrier = "" })
	defer t.close()
	source := newResponder(r.share, r.brickVolfile(false))
	_ = os.Remove(r.brickSocket()) // if it is still there, the brick fails
	err = errors.Join(t.listen(t.path+"-volfile", source.serve), t.listen(r.healerSocket(), func(conn net.Conn) { r.carryHealer(t.ctx, conn) }),
		t.listen(r.backlogSocket(), func(conn net.Conn) { r.answer(t.ctx, conn) }))
	if err != nil {
		return err
	}
	pid, err := t.start(nil, "glusterfsd", "-N", "-s", t.path+"-volfile", "--volfile-server-transport", "unix", "--volfile-id", source.name, "-l", t.log, "-L", "WARNING")
	if err != nil {
		return err
	}
	if !r.awaitFor(t.ctx, 3*patience, func() bool { return r.reached(r.slot) }) {
		t.end(fmt.Errorf("the brick does not answer: see %s", t.log))
		return t.wait()
	}
	_ = unix.Prlimit(pid, unix.RLIMIT_CORE, &unix.Rlimit{}, nil) // it has raised the limit, and a core file would land in the share
	r.setFailure(partBrick, nil)
	t.end(r.followBarrier(t.ctx, source))
	return t.wait()
}

// followBarrier passes each change of the barrier on to the running brick.
func (r *replica) followBarrier(ctx context.Context, source *responder) error {
	var snapshot string
	for r.await(ctx, func() bool { snapshot = r.want.GetMirror().GetSnapshotId(); return snapshot != r.barrier }) {
		if r.barrier != "" { // each snapshot gets a barrier with a timeout of its own
			snapshot = ""
		}
		if err := source.replace(ctx, r.brickVolfile(snapshot != "")); err != nil {
			return err
		}
		r.update(func() { r.barrier = snapshot })
	}
	return nil
}

// prepare checks the brick's directory. Unless the replica is established, it creates the directory, or
// takes over that of a clone.
func (r *replica) prepare(established bool) error {
	missing := permanentError{fmt.Errorf("%s is missing or belongs to another share: mount the dataset, or replace the replica", r.brick()),
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING}
	err := errors.Join(closeOff(r.mountpoint), r.checkNoLinks())
	if established && errors.Is(err, fs.ErrNotExist) {
		return missing
	} else if err != nil {
		return err
	}
	id, have := uuid.MustParse(r.share), make([]byte, 64)
	n, err := unix.Lgetxattr(r.brick(), volumeIDAttribute, have)
	switch {
	case err == nil && bytes.Equal(have[:n], id[:]):
		return os.MkdirAll(r.indices(), 0o700)
	case err != nil && err != unix.ENOENT && err != unix.ENODATA && err != unix.ENOTSUP:
		return fmt.Errorf("read the volume id of %s: %w", r.brick(), err)
	case established && err != unix.ENOTSUP:
		return missing
	}
	if err = r.initialise(id); errors.Is(err, unix.ENOTSUP) {
		_ = os.Remove(r.brick()) // only if it is empty
		return permanentError{fmt.Errorf("the file system of %s has no extended attributes trusted.*, which writable shares need: use a pool of the kernel's ZFS, with xattr=sa", r.mountpoint),
			tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED}
	}
	return err
}

// closeOff makes a mountpoint accessible to root alone, because a write past GlusterFS is not mirrored.
func closeOff(mountpoint string) error {
	if resolved, err := filepath.EvalSymlinks(mountpoint); err != nil {
		return err
	} else if resolved != mountpoint {
		return fmt.Errorf("mountpoint %s has a symbolic link in it: set the pool's mountpoint to the real path", mountpoint)
	}
	dir, err := os.OpenFile(mountpoint, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	if opened, err := os.Readlink(fmt.Sprint("/proc/self/fd/", dir.Fd())); err != nil || opened != mountpoint {
		return fmt.Errorf("mountpoint %s was replaced while it was opened", mountpoint)
	}
	var st unix.Stat_t
	if unix.Fstat(int(dir.Fd()), &st) == nil && st.Uid == 0 && st.Mode&0o7777 == 0o700 {
		return nil
	}
	return errors.Join(dir.Chown(0, 0), dir.Chmod(0o700))
}

func (r *replica) checkNoLinks() error {
	for _, path := range []string{r.rootFile(), r.brick(), filepath.Dir(r.indices()), r.indices()} {
		if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return fmt.Errorf("%s is a symbolic link: replace the replica", path)
		}
	}
	return nil
}

// initialise makes the directory a brick of a volume. The id is set last, so a crash repeats the work.
func (r *replica) initialise(id uuid.UUID) error {
	if err := os.Mkdir(r.brick(), 0o755); err == nil {
		err = os.Chmod(r.brick(), 0o755) // whatever the umask is
		if err != nil {
			return err
		}
	}
	if err := unix.Lsetxattr(r.brick(), volumeIDAttribute, make([]byte, len(id)), 0); err != nil {
		return fmt.Errorf("set an attribute of %s: %w", r.brick(), err)
	}
	// A clone has the indices of its origin, and the directory that the origin's healer hides from clients.
	entries, err := os.ReadDir(r.brick())
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".glusterfs-anonymous-inode-") && e.IsDir() {
			_ = os.Remove(filepath.Join(r.brick(), e.Name())) // only if it is empty
		}
	}
	if err := errors.Join(err, os.RemoveAll(r.indices()), os.MkdirAll(r.indices(), 0o700)); err != nil {
		return err
	}
	return errors.Join(unix.Lsetxattr(r.brick(), volumeIDAttribute, id[:], 0), durable.SyncDir(r.brick()), durable.SyncDir(r.mountpoint))
}
