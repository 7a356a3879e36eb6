package gluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/mirror"
	"tarn/agent/netns"
	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// rootID is the GlusterFS file id of every volume's root directory.
const rootID = "00000000-0000-0000-0000-000000000001"

// mark records on a complete brick that the bricks in state MARKING lack everything. It reads the marks
// back at each call, because a host that does not know the new slot yet may still heal the old brick,
// which removes them.
func (r *replica) mark(ctx context.Context, m *tarnv1.Mirror) error {
	var unmarked []int
	for i, s := range m.GetSlots() {
		if s.GetState() == marking && !r.isMarked(i) {
			unmarked = append(unmarked, i)
		}
	}
	if _, own := mirror.Slot(m, r.id); own != complete || len(unmarked) == 0 {
		return nil
	}
	if !r.awaitFor(ctx, patience, func() bool { return r.reached(r.slot) }) {
		return errors.New("a new replica cannot be recorded while the brick does not run")
	}
	var volfile string // of the local brick alone, so that the state of the others does not matter
	r.locked(func() { volfile = r.localVolfile(r.slot) })
	err := r.withMount(ctx, partAudit, volfile, func(root string) (err error) {
		for _, i := range unmarked {
			err = errors.Join(err, unix.Setxattr(root, "trusted.add-brick", []byte(slotName(r.share, i)), 0))
		}
		return err
	})
	if err == nil && slices.ContainsFunc(unmarked, func(i int) bool { return !r.isMarked(i) }) {
		err = errors.New("the mark is not on the brick")
	}
	if err = errors.Join(err, durable.SyncDir(r.brick()), durable.SyncDir(r.pendingIndex())); err != nil {
		return fmt.Errorf("record a new replica in %s: %w", r.brick(), err)
	}
	return nil
}

// isMarked reports whether the root directory is in the index with all three counters of a slot set. On
// a directory, the counter for data makes the healer compare every entry.
func (r *replica) isMarked(slot int) bool {
	counters, err := r.pending(r.brick(), slot)
	_, indexed := os.Lstat(r.pendingIndex() + "/" + rootID)
	return err == nil && indexed == nil && !slices.Contains(counters[:], 0)
}

// withMount calls use with the root of a FUSE mount of a volfile. The mount is in a namespace of its own,
// and so ends with its process. That namespace follows the host's unmounts, so that it keeps no dataset busy.
func (r *replica) withMount(ctx context.Context, p part, volfile string, use func(root string) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*patience)
	defer cancel()
	t := r.newTask(ctx, p, netns.Host, nil)
	defer t.close()
	dir := t.path + "-mount"
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+".vol", []byte(volfile), 0o600)); err != nil {
		return err
	}
	// Only the client with the PID -12, GF_CLIENT_PID_ADD_REPLICA_MOUNT, may set trusted.add-brick.
	pid, err := t.start(nil, "unshare", "--mount", "--propagation", "slave",
		"glusterfs", "-N", "-f", dir+".vol", "--volfile-id", "local", "--client-pid=-12", "-l", t.log, "-L", "WARNING", dir)
	if err != nil {
		return err
	}
	for pause(t.ctx, 20*time.Millisecond) {
		if mounts, _ := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", pid)); bytes.Contains(mounts, []byte(dir+" fuse")) {
			root := fmt.Sprintf("/proc/%d/root%s", pid, dir)
			if _, err := os.Stat(root); err != nil {
				return err
			}
			return use(root)
		}
	}
	return fmt.Errorf("mount with glusterfs: %w", t.wait())
}
