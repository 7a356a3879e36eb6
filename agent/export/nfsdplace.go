package export

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/netns"
)

// nfsdPlace is how any process reaches an Nfsd. Dir has:
//
//	nfsd, rpc_pipefs   the kernel's control file systems for the namespace
//	tmpfs/NAME         the server's root, with a bind mount of each share
//	offered/NAME       a file for each share that may be served; the dead-man removes it
type nfsdPlace struct {
	Dir       string          `json:"dir"`
	Namespace netns.Namespace `json:"namespace"`
}

// nfsdMounts are types of file systems, and their options.
var nfsdMounts = map[string]string{"nfsd": "", "rpc_pipefs": "", "tmpfs": "mode=0755,size=64k"}

func (p nfsdPlace) root() string           { return p.Dir + "/tmpfs" }
func (p nfsdPlace) marker(e Export) string { return p.Dir + "/offered" + e.Name }

// kernel is for what works as with the machine's own server.
func (p nfsdPlace) kernel() *Kernel {
	return &Kernel{config: KernelConfig{Proc: p.Dir + "/nfsd"}.defaults()}
}

func (p nfsdPlace) mount() error {
	return p.Namespace.Do(func() error {
		for kind, options := range nfsdMounts {
			if err := mountOnce(kind, filepath.Join(p.Dir, kind), kind, 0, options); err != nil {
				return err
			}
		}
		return os.MkdirAll(p.marker(Export{}), 0o700)
	})
}

func mountOnce(source, at, kind string, flags uintptr, options string) error {
	if mounted(at) == nil {
		return nil
	}
	if err := os.MkdirAll(at, 0o700); err != nil {
		return err
	}
	if err := unix.Mount(source, at, kind, flags, options); err != nil {
		return fmt.Errorf("mount %s at %s: %w", source, at, err)
	}
	return nil
}

// unmount also removes the directory, which proves that nothing is mounted there.
func unmount(at string, flags int) error {
	if err := unix.Unmount(at, flags); err != nil && err != unix.EINVAL && err != unix.ENOENT {
		return fmt.Errorf("unmount %s: %w", at, err)
	}
	return unlessGone(os.Remove(at))
}

// dismantle is the reverse of mount, for a server without exports.
func (p nfsdPlace) dismantle() error {
	err := p.stopIfIdle()
	for kind := range nfsdMounts {
		err = errors.Join(err, unmount(filepath.Join(p.Dir, kind), unix.MNT_DETACH))
	}
	return err
}

// control writes to the server's files from a root directory without the socket of the machine's
// rpcbind. The kernel would use that, and remove the entries of the machine's own server.
func (p nfsdPlace) control(hostname string, settings ...[2]string) error {
	return p.Namespace.Do(func() error {
		if err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWUTS); err != nil {
			return fmt.Errorf("make a UTS namespace: %w", err)
		}
		err := errors.Join(unix.Sethostname([]byte(hostname)), unix.Chroot(p.Dir+"/nfsd"))
		for _, s := range settings {
			if err == nil {
				err = os.WriteFile("/"+s[0], []byte(s[1]+"\n"), 0)
			}
		}
		return err
	})
}

// stop ends threads, connections and the state of all clients.
func (p nfsdPlace) stop() error {
	return p.Namespace.Do(func() error { return os.WriteFile(p.Dir+"/nfsd/threads", []byte("0\n"), 0) })
}

// flush makes the kernel ask again who may reach what.
func (p nfsdPlace) flush() error {
	return p.Namespace.Do(func() (err error) {
		for _, cache := range []string{cacheClients, cacheHandles, cacheExports} {
			err = errors.Join(err, os.WriteFile(cacheFile(cache, "flush"), strconv.AppendInt(nil, time.Now().Unix(), 10), 0))
		}
		return err
	})
}

// offer binds a share into the server's root. The two mounts are peers: ZFS mounts a snapshot at
// either of them, by its version, and it has to appear at both.
func (p nfsdPlace) offer(e Export) error {
	if hasSnapshotDir(e.Mountpoint) {
		if err := unix.Mount("", e.Mountpoint, "", unix.MS_SHARED, ""); err != nil {
			return fmt.Errorf("share the mount %s: %w", e.Mountpoint, err)
		}
	}
	if err := mountOnce(e.Mountpoint, p.root()+e.Name, "", unix.MS_BIND, ""); err != nil {
		return err
	}
	if err := copyFlags(e.Mountpoint, p.root()+e.Name); err != nil {
		return fmt.Errorf("renew the flags of the bind mount of %s: %w", e.Mountpoint, err)
	}
	return os.WriteFile(p.marker(e), nil, 0o600)
}

// mountFlags are those of statfs(2) that each mount has for itself, and their names in mount(2).
var mountFlags = map[int64]uintptr{
	unix.ST_RDONLY: unix.MS_RDONLY, unix.ST_NOSUID: unix.MS_NOSUID, unix.ST_NODEV: unix.MS_NODEV, unix.ST_NOEXEC: unix.MS_NOEXEC,
}

// copyFlags gives a bind mount the flags that its source has now. It keeps those of its first
// moment otherwise, such as read-only from before a promotion.
func copyFlags(source, bind string) error {
	var want, have unix.Statfs_t
	if err := errors.Join(unix.Statfs(source, &want), unix.Statfs(bind, &have)); err != nil {
		return err
	}
	flags, differ := uintptr(unix.MS_REMOUNT|unix.MS_BIND), false
	for seen, set := range mountFlags {
		differ = differ || int64(want.Flags^have.Flags)&seen != 0
		if int64(want.Flags)&seen != 0 {
			flags |= set
		}
	}
	if !differ {
		return nil
	}
	return unix.Mount("", bind, "", flags, "")
}

func (p nfsdPlace) offered(e Export) bool {
	_, err := os.Stat(p.marker(e))
	return err == nil
}

// withdraw takes exports from all clients.
func (p nfsdPlace) withdraw(exports ...Export) error {
	for _, e := range exports {
		if err := unlessGone(os.Remove(p.marker(e))); err != nil {
			return err
		}
	}
	return unlessGone(p.flush()) // the namespace may be
}

// stopIfIdle stops a server that offers nothing.
func (p nfsdPlace) stopIfIdle() error {
	if others, _ := os.ReadDir(p.marker(Export{})); len(others) > 0 || p.kernel().serving() != nil {
		return nil
	}
	return p.stop()
}

// release unmounts what was withdrawn, as soon as the kernel lets go of it: see Kernel.settle.
func (p nfsdPlace) release(ctx context.Context, e Export) error {
	at := p.root() + e.Name
	// From here on an unmount below the bind mount leaves the share's own mounts alone.
	_ = unix.Mount("", at, "", unix.MS_REC|unix.MS_PRIVATE, "") // it may be gone
	err := p.whileBusy(ctx, settlePatience, func() error {
		unlocked := p.kernel().unlock(at)
		unmountEach(mountedBelow(at + "/"))
		return errors.Join(unlocked, unmount(at, 0))
	})
	unmountEach(mountedBelow(e.Mountpoint + snapshotDir))
	return err
}

// releaseSnapshots ends the open files of clients in the named snapshots, and unmounts them. One
// that stays mounted cannot be destroyed, which retention reports.
func (p nfsdPlace) releaseSnapshots(ctx context.Context, e Export, names []string) {
	for _, dir := range mountedSnapshots(p.root()+e.Name, names) {
		_ = p.whileBusy(ctx, settlePatience, func() error {
			return errors.Join(p.kernel().unlockOne(dir), unix.Unmount(dir, unix.UMOUNT_NOFOLLOW))
		})
	}
}

// whileBusy repeats an unmount, and flushes the caches in between, until it is not refused as busy.
func (p nfsdPlace) whileBusy(ctx context.Context, patience time.Duration, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for ticker := time.Tick(settleLook / 2); ; {
		err := try()
		if !errors.Is(err, unix.EBUSY) || ctx.Err() != nil {
			return err
		}
		_ = p.Namespace.Do(func() error { // a failure shows when the mount stays busy
			if p.kernel().flushable() {
				return p.flush()
			}
			return nil
		})
		<-ticker
	}
}

// sever is Nfsd.Remove for another process. It leaves the server running, and returns with ctx: to
// stop, or to end a client, the kernel waits for answers of Nfsd.Run.
func (p nfsdPlace) sever(ctx context.Context, exports []Export) error {
	err := p.withdraw(exports...)
	released := make(chan error, len(exports))
	for _, e := range exports {
		go func() { released <- p.release(ctx, e) }()
	}
	for range exports {
		select {
		case failed := <-released:
			err = errors.Join(err, failed)
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
	}
	return err
}
