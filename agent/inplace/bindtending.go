package inplace

import (
	"context"
	"errors"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// tending is one call of TendBinds.
type tending struct {
	*Store
	event   BindEvent
	replica string
	all     map[string]Bind
	table   mounts.Table
	mounted map[string]replicaMounts
}

func (t *tending) run(fstab []mounts.FstabLine) {
	maps.DeleteFunc(t.binds.leaving, func(id string, at time.Time) bool {
		return time.Since(at) > unmountTime || id == t.replica && t.event != Routine
	})
	if t.event == Unbind {
		t.binds.leaving[t.replica] = time.Now()
	}
	t.followFstab(fstab)
	for _, m := range t.mounted {
		for _, mount := range m.madeByHand(t.table) {
			t.note(m, mount)
		}
	}
	for _, b := range sortedBinds(t.all) {
		t.tend(b)
	}
}

// forgetDestroyedGuests ends the bind mounts that wait for a guest of the event's replica which no longer exists.
func (t *tending) forgetDestroyedGuests(ctx context.Context) {
	for _, b := range t.all {
		if !b.Guest || b.Replica != t.replica || t.mounted[b.key()].isMounted() {
			continue
		}
		if _, err := t.cfg.Engine.Datasets(ctx, b.Dataset); errors.Is(err, zfs.ErrNotExist) {
			t.forget(b)
		}
	}
}

// note records a bind mount that is there. Whether it is recursive is decided once, since the mounts inside it come and go.
func (t *tending) note(m replicaMounts, mount mounts.Mount) {
	b, known := t.all[mount.Dir]
	options := t.table.BindOptions(mount, m.own)
	switch {
	case !known || b.Replica != m.replica || b.Guest != m.guest || b.Inside != mount.Root:
		if len(t.table.Inside(mount)) == 0 && t.hasReplicaBelow(path.Join(m.home, mount.Root)) {
			options[0] = "bind" // the members are unmounted, so it is unknown whether it showed them
		}
		b = Bind{Replica: m.replica, Dataset: m.dataset, Guest: m.guest, Dir: mount.Dir, Home: m.home, Inside: mount.Root, Options: strings.Join(options, ",")}
	case !b.InFstab && !b.Lowered && m.writable() && restrictions(b.Options) != restrictions(mount.Options): // a person has remounted it
		if options[0] = "bind"; b.isRecursive() {
			options[0] = "rbind"
		}
		b.Options = strings.Join(options, ",")
	}
	if under := t.table.ParentOf(mount); under.Dir == mount.Dir && !b.isStandIn(under) && under.Device != mount.Device {
		b.Over = under.Source
	}
	b.OnHome = t.table.CoverSame(m.own, mount)
	t.all[b.Dir] = b
}

func (t *tending) hasReplicaBelow(dir string) bool {
	for _, m := range t.mounted {
		if m.home != dir && within(m.home, dir) {
			return true
		}
	}
	return false
}

// followFstab records the bind mounts that a boot would have made, had their datasets been mounted then.
func (t *tending) followFstab(fstab []mounts.FstabLine) {
	listed := map[string]bool{}
	for _, line := range fstab {
		m := t.replicaAt(line)
		if m.replica == "" {
			continue
		}
		dir := t.dirOf(line, m)
		b, known := t.all[dir]
		if b.Guest && b.Source() == line.Source && !t.mounted[b.key()].isMounted() { // the directory below it is not meant
			listed[dir] = true
			continue
		}
		b.Replica, b.Dataset, b.Guest = m.replica, m.dataset, m.guest
		b.Dir, b.Home, b.Inside = dir, m.home, path.Join("/", strings.TrimPrefix(line.Source, m.home))
		b.InFstab, b.Options, b.Away = true, strings.Join(line.Options, ","), b.Away || !known && !m.has(b.Dir)
		if listed[b.Dir] = true; known || m.has(b.Dir) || !m.writable() || t.mounts(m.replica) {
			t.all[b.Dir] = b // otherwise a person has unmounted it, or is about to mount it
		}
	}
	for dir, b := range t.all {
		if b.InFstab && !listed[dir] {
			b.InFstab = false
			if t.all[dir] = b; !t.mounted[b.key()].has(dir) {
				t.forget(b)
			}
		}
	}
}

// dirOf returns the directory of a line as the kernel names it. It follows symbolic links only to the same bind mount,
// which is there or recorded: a client may have planted one.
func (t *tending) dirOf(line mounts.FstabLine, m replicaMounts) string {
	if t.all[line.Dir].Seen || m.has(line.Dir) {
		return line.Dir
	}
	dir, err := filepath.EvalSymlinks(line.Dir)
	isSame := func(mount mounts.Mount) bool { return mount.Dir == dir && path.Join(m.home, mount.Root) == line.Source }
	if b := t.all[dir]; err == nil && (b.Seen && b.Source() == line.Source || slices.ContainsFunc(m.others, isSame)) {
		return dir
	}
	return line.Dir
}

// replicaAt returns the dataset of which a line makes a bind mount. It is zero for other lines.
func (t *tending) replicaAt(line mounts.FstabLine) (found replicaMounts) {
	if !line.BindsAtBoot() {
		return found
	}
	for _, m := range t.mounted {
		if m.home != "" && within(line.Source, m.home) && len(m.home) > len(found.home) {
			found = m
		}
	}
	if line.Dir == found.home || slices.ContainsFunc(t.table, func(inner mounts.Mount) bool {
		return within(line.Source, inner.Dir) && len(inner.Dir) > len(found.home) // it is of another file system
	}) {
		return replicaMounts{}
	}
	return found
}

// mounts reports whether the event is the mount of a replica.
func (t *tending) mounts(replica string) bool { return t.event == Rebind && t.replica == replica }

// tend makes the record of one bind mount and the mount agree.
func (t *tending) tend(b Bind) {
	m := t.mounted[b.key()]
	holder, held := t.holderOf(b.Dir)
	if holder != "" && b.Away && b.getsSeal() {
		unsealBind(b.Dir) // the dataset around it has become a replica
	}
	if b.InReplica = holder != "" || b.InReplica && b.Away; m.home != "" {
		b.Dataset, b.Home = m.dataset, m.home
	}
	switch here := m.has(b.Dir); {
	case t.event == ForgetBinds && t.replica == b.Replica:
		if !here && b.Away && m.isMounted() {
			_ = b.mount(t.table, m.own) // it is tarn's no longer, and has no record for an error
		}
		t.forget(b)
	case !here && !b.Away && (holder == "" || held) && t.wasRemovedByHand(b):
		t.forget(b)
	case t.leaves(b.Replica) || !m.isMounted() || holder != "" && (t.leaves(holder) || !held):
		t.markAway(b)
	case here:
		t.keep(b, m)
	case b.Away || t.mounts(b.Replica) || t.mounts(holder):
		t.restore(b, m, b.InReplica && holder == "")
	case b.InFstab && m.writable(): // it returns with its dataset; a shutdown may have unmounted it
	case t.binds.missing[b.Dir].IsZero():
		t.binds.missing[b.Dir] = time.Now()
	case time.Since(t.binds.missing[b.Dir]) >= forgetAfter:
		t.forget(b)
	}
}

// wasRemovedByHand judges a bind mount that has just gone, where the delay of forgetAfter cannot: its replica is about
// to be unmounted, or its guest has gone with it. A fence seals before it unmounts. One of /etc/fstab ends only
// with its line: at a shutdown systemd unmounts it early.
func (t *tending) wasRemovedByHand(b Bind) bool {
	undelayed := t.event == Unbind && t.replica == b.Replica || !t.mounted[b.key()].isMounted()
	return undelayed && !b.InFstab && t.mounted[b.Replica].isMounted() && !isSealedBelowMounts(b.Dir)
}

// keep corrects a bind mount that is there.
func (t *tending) keep(b Bind, m replicaMounts) {
	due := b.Away || t.mounts(b.Replica)
	if b.confine(t.table); due && m.isVisibleAt(t.table, b.Dir) {
		b.dropMembers(t.table, t.all)
	}
	t.markBack(b, b.adjust(t.table, m.own, due))
}

func (t *tending) leaves(replica string) bool {
	_, leaves := t.binds.leaving[replica]
	return leaves
}

// restore mounts a bind mount again. awaitsDir means that its directory is in a replica that is not mounted.
func (t *tending) restore(b Bind, m replicaMounts, awaitsDir bool) {
	switch err := b.mount(t.table, m.own); {
	case errors.Is(err, errDirGone) && awaitsDir:
		t.markAway(b)
	case (errors.Is(err, errDirReused) || errors.Is(err, errDirGone)) && !b.InFstab:
		t.forget(b)
	case err != nil:
		if t.markAway(b); errors.Is(err, errHidesFiles) {
			t.unseal(t.all[b.Dir]) // so that a person can move them
		}
		b.Away, b.Error = true, err.Error()
		t.all[b.Dir] = b
	default:
		t.markBack(b, !m.writable())
		t.reread()
	}
}

func (t *tending) markAway(b Bind) {
	if (!b.Away || b.Error != "") && t.cfg.Unsealed != nil && b.getsSeal() {
		if err := sealExisting(b.Dir); err != nil {
			t.cfg.Unsealed(b.Dir, err)
		}
	}
	b.closeStandIn(t.table)
	b.Away, b.Error = true, ""
	t.all[b.Dir] = b
	delete(t.binds.missing, b.Dir)
}

func (t *tending) markBack(b Bind, lowered bool) {
	t.unseal(b)
	b.Away, b.Error, b.Seen, b.Lowered = false, "", true, lowered
	t.all[b.Dir] = b
	delete(t.binds.missing, b.Dir)
}

func (t *tending) forget(b Bind) {
	t.unseal(b)
	delete(t.all, b.Dir)
	delete(t.binds.missing, b.Dir)
}

func (t *tending) unseal(b Bind) {
	if b.getsSeal() && (b.Away || t.mounts(b.Replica)) { // a fence seals, too
		unsealBind(b.Dir)
	}
}

// holderOf returns the replica among whose files a directory lies, at its own mountpoint or in a bind mount. mounted
// means that those files are there now.
func (t *tending) holderOf(dir string) (replica string, mounted bool) {
	innermost := ""
	holds := func(outer string) bool { return outer != dir && len(outer) > len(innermost) && within(dir, outer) }
	for id, m := range t.mounted {
		if holds(m.home) && !m.guest {
			innermost, replica, mounted = m.home, id, m.isMounted()
		}
	}
	for _, outer := range t.all {
		if holds(outer.Dir) {
			innermost, replica, mounted = outer.Dir, outer.Replica, !outer.Away
		}
	}
	return replica, mounted
}

// unmountHeld unmounts the bind mounts that lie in the event's replica, and would keep that from being unmounted.
func (t *tending) unmountHeld() {
	for _, b := range slices.Backward(sortedBinds(t.all)) {
		if holder, _ := t.holderOf(b.Dir); holder == t.replica && t.mounted[b.key()].isVisibleAt(t.table, b.Dir) {
			_ = unix.Unmount(b.Dir, unix.UMOUNT_NOFOLLOW) // the unmount of the dataset reports a failure
			t.reread()
		}
	}
}

// reread follows a change of the mounts, which may have propagated.
func (t *tending) reread() {
	if table, err := mounts.Read(); err == nil { // otherwise the next call does
		t.table, t.mounted = table, t.mountsOfReplicas(table)
	}
}
