package place

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// A member that is unmounted alone loses its mountpoint, because the next mount would hide a file that a program wrote
// there. That changes its parent, which then has to be sent. A tree that is unmounted at once keeps its mountpoints.

const (
	// leavePatience is how long members wait for the next one.
	leavePatience = 2 * time.Second
	// maxLeaving limits the members that wait, since each occupies one of the helper's calls.
	maxLeaving = 256
)

// departure has the mounts of a tree that are ready to be unmounted.
type departure struct {
	mounts []mounts.Mount
	timer  *time.Timer
	done   chan struct{}
}

// departures has the departure that members can still join, by tree. The zero value is ready for use.
type departures struct {
	mu   sync.Mutex
	open map[string]*departure
}

// leave implements Leave.
func (s *Store) leave(r Record) {
	table, _ := mounts.Current()
	m, _ := table.At(r.mountpoint())
	if s.cfg.NoPaths || m.Type != "zfs" || m.Source != r.Dataset {
		return
	}
	mounted := s.turns.mounts()
	fellows := slices.DeleteFunc(s.fellows(r.Place), func(other Record) bool {
		return !slices.ContainsFunc(mounted, func(m zfs.Mounted) bool { return m.Dataset == other.Dataset })
	})
	s.departures.join(r.Tree, m, min(1+len(fellows), maxLeaving), s.unmountTogether)
}

// join adds a mount to a tree's departure, and returns after that. One of the callers runs unmount, as soon as there are
// size mounts or no further one arrives.
func (ds *departures) join(tree string, m mounts.Mount, size int, unmount func([]mounts.Mount)) {
	d := ds.add(tree, m, size)
	select {
	case <-d.done:
	case <-d.timer.C:
		if ds.close(tree, d) {
			unmount(d.mounts)
			close(d.done)
		}
		<-d.done
	}
}

func (ds *departures) add(tree string, m mounts.Mount, size int) *departure {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.open == nil {
		ds.open = map[string]*departure{}
	}
	d := cmp.Or(ds.open[tree], &departure{timer: time.NewTimer(leavePatience), done: make(chan struct{})})
	if ds.open[tree] = d; !slices.Contains(d.mounts, m) { // an agent that has restarted asks again
		d.mounts = append(d.mounts, m)
	}
	if len(d.mounts) < size {
		d.timer.Reset(leavePatience)
	} else {
		d.timer.Reset(0)
	}
	return d
}

// close admits no further mounts to a departure, and reports whether it was open.
func (ds *departures) close(tree string, d *departure) bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	open := ds.open[tree] == d
	if open {
		delete(ds.open, tree)
	}
	return open
}

// unmountTogether unmounts from the inside out, and skips the mounts that are in use. A detached clone of each mount
// postpones the wait for the disks until all have gone, so a mountpoint is uncovered only for some system calls.
func (s *Store) unmountTogether(list []mounts.Mount) {
	var closing sync.WaitGroup
	defer closing.Wait()
	table, _ := mounts.Current()
	list = slices.DeleteFunc(list, func(m mounts.Mount) bool { now, _ := table.At(m.Dir); return now != m }) // a fence was quicker
	for _, m := range list {
		clone, err := unix.OpenTree(unix.AT_FDCWD, m.Dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_SYMLINK_NOFOLLOW)
		if err != nil { // as before Linux 5.2
			return
		}
		defer closing.Go(func() { _ = unix.Close(clone) })
	}
	slices.SortFunc(list, func(a, b mounts.Mount) int { return strings.Count(b.Dir, "/") - strings.Count(a.Dir, "/") })
	nested, gone := map[string]bool{}, map[string]bool{}
	for _, r := range s.records() {
		nested[r.Dataset] = r.Nested
	}
	for _, m := range list {
		gone[m.ID] = unix.Unmount(m.Dir, unix.UMOUNT_NOFOLLOW) == nil
	}
	for _, m := range list {
		if gone[m.ID] && !gone[m.Parent] && nested[m.Source] {
			_ = unix.Rmdir(m.Dir)
		}
	}
}
