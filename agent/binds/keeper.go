package binds

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"tarn/internal/loop"
	"tarn/internal/machine"
	"tarn/internal/mounts"
)

// Config configures a Keeper.
type Config struct {
	// Dir is root's directory for the record.
	Dir      string
	Replicas func() Replicas
	// Destroyed reports whether a dataset certainly no longer exists.
	Destroyed func(ctx context.Context, dataset string) bool
	// Unsealed is called if a directory cannot be sealed. If it is nil, none is sealed.
	Unsealed func(dir string, err error)
	// Etc has the mounts of a boot. Default /etc.
	Etc string
}

// Keeper has the record of one host. It requires root, and is safe for concurrent use.
type Keeper struct {
	cfg     Config
	boot    string
	turn    loop.Turn
	known   record // nil before the first call
	unsaved bool
}

// NewKeeper reads nothing.
func NewKeeper(cfg Config) *Keeper {
	cfg.Etc = cmp.Or(cfg.Etc, mounts.Etc)
	return &Keeper{cfg: cfg, boot: machine.Boot(), turn: loop.NewTurn()}
}

// Tend removes and restores the bind mounts of the host's replicas, and returns all, also those that it has no record
// of. The event is about one replica.
func (k *Keeper) Tend(ctx context.Context, event Event, replica string) ([]Bind, error) {
	k.turn.Lock()
	defer k.turn.Unlock()
	table, err := mounts.Current()
	if k.known == nil && err == nil {
		k.known, err = load(filepath.Join(k.cfg.Dir, recordFile), k.boot)
	}
	if err != nil {
		return nil, err
	}
	known, fenced := k.known.withFenced(k.cfg.Dir, k.boot)
	if event == Rebind {
		maps.DeleteFunc(known, func(_ string, b Bind) bool {
			return b.Guest && b.Replica == replica && k.cfg.Destroyed(ctx, b.Dataset)
		})
	}
	t := tending{Keeper: k, facts: facts{boot: k.boot, event: event, concerns: func(id string) bool { return id == replica }}}
	t.view = Host{Mounts: table, Fstab: mounts.ReadBoot(k.cfg.Etc), Link: OfRoot}.view(k.cfg.Replicas().datasets(table, known))
	t.all = t.revise(known)
	for _, b := range t.all.sorted() {
		t.carryOut(b)
	}
	for dir, b := range known {
		if (b.isSealed() || k.known[dir].isSealed()) && !t.all[dir].isSealed() {
			unseal(dir)
		}
	}
	err = k.keep(t.all, fenced)
	if event == Unbind {
		t.unmount(replica)
	}
	return t.list(), err
}

// keep makes a record the known one, even if it cannot be saved: a full disk must not keep the mounts from returning.
func (k *Keeper) keep(next record, fenced []string) (err error) {
	if k.unsaved || !maps.Equal(next, k.known) {
		err = next.save(filepath.Join(k.cfg.Dir, recordFile))
	}
	k.known, k.unsaved = next, err != nil
	for _, file := range fenced {
		err = errors.Join(err, os.Remove(file))
	}
	return err
}

// tending is one call of Tend.
type tending struct {
	*Keeper
	facts
	all record
}

func (t *tending) carryOut(b Bind) {
	own := t.of(b).own
	switch t.stepFor(b, t.all) {
	case leave:
	case seal:
		t.seal(b, nil)
	case mount:
		t.restore(b)
	case correct:
		due := b.Away || t.is(Rebind, b.Replica)
		if b.confine(t.Mounts); due && t.isVisible(b) {
			b.dropMembers(t.Mounts, t.all)
		}
		t.markBack(b, b.adjust(t.Mounts, own, due))
	case release:
		if b.Away && t.of(b).isMounted() && !t.isThere(b) {
			_ = b.mount(t.Mounts, own) // it is tarn's no longer, and has no record for an error
		}
		delete(t.all, b.Dir)
	}
}

// restore mounts a bind mount again. One that was made by hand ends if its directory has gone, or has another use.
func (t *tending) restore(b Bind) {
	holder, _ := t.holderOf(b.Dir, t.all)
	err := b.mount(t.Mounts, t.of(b).own)
	switch gone := errors.Is(err, errDirGone); {
	case err == nil:
		t.markBack(b, !t.of(b).writable())
		t.reread()
	case gone && b.InReplica && holder == "": // its directory comes with a replica that is not mounted
		t.seal(b, nil)
	case (gone || errors.Is(err, errDirReused)) && !b.InFstab:
		delete(t.all, b.Dir)
	default:
		t.seal(b, err)
	}
}

// seal keeps writes out of the directory of a bind mount that is away. failure is that of its mount.
func (t *tending) seal(b Bind, failure error) {
	switch was := t.known[b.Dir]; {
	case errors.Is(failure, errHidesFiles):
		unseal(b.Dir) // so that a person can move them
	case !b.isSealed(), t.cfg.Unsealed == nil:
	case !was.isSealed() || was.Error != "":
		if err := sealExisting(b.Dir); err != nil {
			t.cfg.Unsealed(b.Dir, err)
		}
	}
	b.closeStandIn(t.Mounts)
	if b.Error = ""; failure != nil {
		b.Error = failure.Error()
	}
	t.all[b.Dir] = b
}

func (t *tending) markBack(b Bind, lowered bool) {
	b.Away, b.Boot, b.Error, b.Seen, b.Lowered = false, "", "", true, lowered
	t.all[b.Dir] = b
}

// unmount unmounts the mounts that would keep a replica from being unmounted, unless they are in use. The unmount of
// the dataset reports a failure.
func (t *tending) unmount(replica string) {
	for _, b := range slices.Backward(t.all.sorted()) {
		if holder, _ := t.holderOf(b.Dir, t.all); holder == replica && t.isVisible(b) {
			_ = unix.Unmount(b.Dir, unix.UMOUNT_NOFOLLOW)
			t.reread()
		}
	}
	m := t.datasets[replica]
	for _, other := range slices.Backward(m.others) {
		takesOwnAlong := m.isMounted() && t.isCopy(other, m.own)
		if visible, _ := t.Mounts.At(other.Dir); visible == other && !takesOwnAlong {
			_ = unix.Unmount(other.Dir, unix.UMOUNT_NOFOLLOW)
		}
	}
}

// reread follows a change of the mounts, which may have propagated.
func (t *tending) reread() {
	if table, err := mounts.Read(); err == nil { // otherwise the next call does
		t.Mounts = table
		t.view = t.Host.view(t.cfg.Replicas().datasets(table, t.all))
	}
}

// list returns the record, and the bind mounts that tarn has had no reason to record.
func (t *tending) list() []Bind {
	all := maps.Clone(t.all)
	for _, b := range t.mounted() {
		if _, recorded := all[b.Dir]; !recorded && !t.is(Forget, b.Replica) {
			holder, _ := t.holderOf(b.Dir, all)
			b.InReplica = holder != ""
			all[b.Dir] = b
		}
	}
	return all.sorted()
}
