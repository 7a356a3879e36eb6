package gluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"tarn/agent/mirror"
	"tarn/agent/netns"
	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// rootFile records the share's id and the applied revision of Assignment.root.
func (r *replica) rootFile() string { return r.mountpoint + "/root-revision" }

// rootPending reports whether Assignment.root has yet to be applied.
func (r *replica) rootPending() bool {
	revision := r.want.GetRoot().GetRevision()
	return revision != 0 && revision != r.rooted && r.state(r.slot) == complete
}

func (r *replica) readRootRevision() (revision uint64) {
	text, _ := os.ReadFile(r.rootFile())                      // without the file, none was applied
	_, _ = fmt.Sscanf(string(text), r.share+" %d", &revision) // nor if it is that of a clone's origin
	return revision
}

// setRoot applies Assignment.root, once per revision; afterwards clients may change the root directory.
// at calls its argument with the path of that directory.
func (r *replica) setRoot(at func(change func(dir string) error) error) error {
	var root *tarnv1.RootDirectory
	if !r.holds(func() bool { root = r.want.GetRoot(); return r.rootPending() }) {
		return nil
	}
	err := at(func(path string) error {
		dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
		if err != nil {
			return err
		}
		defer dir.Close()
		return errors.Join(dir.Chown(int(root.GetUid()), int(root.GetGid())), unix.Fchmod(int(dir.Fd()), root.GetMode()), dir.Sync())
	})
	if err == nil {
		err = durable.Replace(r.rootFile(), fmt.Appendf(nil, "%s %d\n", r.share, root.GetRevision()))
	}
	if err != nil {
		return fmt.Errorf("set the owner and mode of %s: %w", r.brick(), err)
	}
	r.update(func() { r.rooted = root.GetRevision() })
	return nil
}

// changeRoot applies Assignment.root to a running share. It is a write like any other: it goes to all
// complete bricks, needs a quorum, and is healed on the rest.
func (r *replica) changeRoot(ctx context.Context) (err error) {
	t := r.newTask(ctx, partRoot, netns.Host, nil)
	defer t.close()
	var volfile string
	var bricks [slots]string
	var locks heldLocks
	socket := func(slot int) string { return fmt.Sprint(t.path, "-", slot) }
	r.locked(func() {
		n := 0
		for i := range slots {
			if r.state(i) == complete {
				bricks[i], n = r.member(i), n+1
			}
		}
		volfile = r.mirrorVolfile(socket, min(n, r.quorum()), selfHeal(false)...).finish(r.share)
	})
	for i, replica := range bricks {
		if replica != "" {
			err = errors.Join(err, t.listen(socket(i), func(conn net.Conn) { r.forward(t.ctx, conn, replica, locks.newLink(r.share, i)) }))
		}
	}
	if err != nil {
		return err
	}
	return r.setRoot(func(change func(string) error) error { return r.withMount(t.ctx, partRoot, volfile, change) })
}

// forward copies between a connection and a replica's brick until either ends.
func (r *replica) forward(ctx context.Context, conn net.Conn, replica string, locks *linkLocks) {
	brick, err := r.dial(ctx, replica, mirror.ForClients)
	if err != nil {
		return
	}
	var copying sync.WaitGroup
	splice(&copying, conn, brick, locks, spliceEvents{
		calls:    func(call) bool { return r.await(ctx, func() bool { return r.agree(r.reached) }) },
		accepted: func() {}, failed: func() { locks.end(); _, _ = conn.Close(), brick.Close() }, refused: func() bool { return r.stopHeals(ctx) },
	})
	copying.Wait()
}
