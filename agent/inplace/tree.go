package inplace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"tarn/agent/naming"
	"tarn/internal/display"
	"tarn/internal/mountpoint"
	"tarn/zfs"
)

// Op is a task on a tree that needs root's rights for more than one claimed dataset.
type Op string

// The tasks of Store.Do. Those that depend on other members of the tree wait for a moment, and then return
// a Refusal.
const (
	// CheckTree returns a Refusal unless root has handed the tree at Place.Dataset over.
	CheckTree Op = "check"
	// Mount mounts a member once those above it are mounted, and then the datasets below it that have canmount=on.
	// It first unmounts the descendants that the member would hide, other members included.
	Mount Op = "mount"
	// Replay mounts and unmounts a member, also while those above it are not mounted.
	Replay Op = "replay"
	// Clear waits until no member is mounted below a member, and unmounts the other datasets there, unless they
	// were spared. On the kernel's ZFS it then tries to unmount the member.
	Clear Op = "clear"
	// Leave unmounts a member of the kernel's ZFS at once with the others that ask. It may leave the work to Clear.
	Leave Op = "leave"
	// AwaitMounts waits until all members of Place.Tree are mounted.
	AwaitMounts Op = "await"
	// CheckHidden returns a Refusal that names a file which the mount of a member of Place.Tree hides.
	CheckHidden Op = "hidden"
	// Move renames a member that is not mounted to Place.Dataset.
	Move Op = "move"
	// Reunite moves the children of a member's divergent copy, Place.Dataset, back below the member.
	Reunite Op = "reunite"
	// Carry moves the local properties that are not replicated from a divergent copy, Place.Dataset, to the dataset
	// that has replaced it. That need not be in place.
	Carry Op = "carry"
	// Furnish gives the placeholder Place.Dataset the mountpoint Place.Path and Place.Properties.
	Furnish Op = "furnish"
	// LiftQuotas removes the quotas of the container Place.Dataset in a copy, and records those of Place.Properties on it.
	LiftQuotas Op = "lift-quotas"
	// SetQuotas sets the recorded ones. Those that ZFS refuses stay recorded.
	SetQuotas Op = "set-quotas"
	// Defer keeps ZFS from mounting Place.Dataset, which is excluded, before the member that it lies in.
	Defer Op = "defer"
	// UnmountExcluded unmounts Place.Dataset, which is excluded, if root has asked for that.
	UnmountExcluded Op = "unmount"
	// Spare keeps Place.Dataset, which has no copy, from inheriting tarn's properties, unless it is mounted in the tree.
	Spare Op = "spare"
	// Cover and Uncover set and remove the cover of a replica's mountpoint. Mount and Replay need neither.
	Cover   Op = "cover"
	Uncover Op = "uncover"
	// Flush calls zfs.FlushVolume for the sources on the pool Place.Dataset.
	Flush Op = "flush"
	// CheckSecrets returns a Refusal if Place.Dataset, or with Place.Tree a dataset below it, has tarn's own keys and is not
	// encrypted, unless root has consented to that.
	CheckSecrets Op = "secrets"
	// MakeBase creates the directory of the base Place.Dataset, closed to the host's accounts, unless it exists.
	MakeBase Op = "base"
	// RaiseBarrier closes the directory above the path of a replica, except to the group whose id is Place.Properties.
	RaiseBarrier Op = "barrier"
)

// Do performs a task for the claimed replica of p.
func (s *Store) Do(ctx context.Context, op Op, p Place) error {
	r := s.records()[p.Replica]
	switch {
	case op == CheckTree:
		return s.checkTree(p)
	case op == AwaitMounts:
		return s.awaitMounts(ctx, p)
	case op == CheckHidden:
		return s.checkHidden(ctx, p)
	case op == Carry:
		return s.carry(ctx, p.Replica, p.Dataset)
	case op == Furnish:
		return s.furnish(ctx, p)
	case op == LiftQuotas:
		return s.liftQuotas(ctx, p)
	case op == SetQuotas:
		return s.setQuotas(ctx, p)
	case op == Defer:
		return s.deferMount(ctx, p)
	case op == UnmountExcluded:
		return s.unmountExcluded(ctx, p)
	case op == Spare:
		return s.spare(ctx, p)
	case op == Cover:
		return mountpoint.Cover(r.covered()...)
	case op == Uncover:
		return mountpoint.Uncover(r.sealed())
	case op == Flush:
		return s.flushVolumes(p.Dataset)
	case op == CheckSecrets:
		return s.checkSecrets(ctx, p)
	case op == MakeBase:
		return s.makeBase(p.Dataset)
	case op == RaiseBarrier:
		return s.raiseBarrier(ctx, r, p.Properties)
	case r.Kind == Inert && (op == Mount || op == Replay):
		return refusef("the copy of a backup is never mounted")
	case r.Tree == "" || r.Dataset == "":
		return refusef("replica %s has not claimed a dataset of a tree", p.Replica)
	}
	switch op {
	case Mount:
		return s.mount(ctx, r)
	case Replay:
		return s.mountOnce(ctx, r)
	case Clear:
		return s.clear(ctx, r)
	case Leave:
		s.leave(ctx, r)
		return nil
	case Move:
		return s.move(ctx, r, p.Dataset)
	case Reunite:
		return s.reunite(ctx, r, p.Dataset)
	}
	return fmt.Errorf("task %.40q: %w", op, zfs.ErrUnsupported)
}

func (p Place) isFellow(other Record) bool {
	pool, _, _ := strings.Cut(p.Dataset, "/") // a second pool may have a copy of the same tree
	return p.Tree != "" && other.Tree == p.Tree && other.Replica != p.Replica && isBelow(other.Dataset, pool)
}

// isBelow reports whether a dataset or directory lies in another one, and is not that one.
func isBelow(name, outer string) bool {
	return outer != "" && len(name) > len(outer) && name[len(outer)] == '/' && strings.HasPrefix(name, outer)
}

// fellows returns the records of the other members of a tree.
func (s *Store) fellows(p Place) []Record {
	return s.fellowsThat(p, func(Record) bool { return true })
}

// fellowsThat is fellows for those that fit. Each member asks, so it copies no others.
func (s *Store) fellowsThat(p Place, fits func(Record) bool) (all []Record) {
	if p.Tree == "" {
		return nil
	}
	for _, other := range s.records() {
		if fits(other) && p.isFellow(other) {
			all = append(all, other)
		}
	}
	return all
}

// hasOuterFellow reports whether another member of a tree has p's dataset below it.
func (s *Store) hasOuterFellow(p Place) bool {
	return len(s.fellowsThat(p, func(r Record) bool { return r.Dataset == p.Dataset || isBelow(p.Dataset, r.Dataset) })) > 0
}

// enclosing returns the other members of a tree whose mountpoints contain dir.
func (s *Store) enclosing(p Place, dir string) []Record {
	return s.fellowsThat(p, func(r Record) bool { return isBelow(dir, r.mountpoint()) })
}

// treeConsent returns the directory below which root allows the mounts of p's tree, unless root has allowed
// one for the dataset itself. It refuses a tree that an agent without root was not given.
func (s *Store) treeConsent(p Place, allowed map[string]string, dir, own string) (string, error) {
	if below := handed(allowed, p.Dataset); below != "" {
		return cmp.Or(own, below), nil
	}
	// The root of a tree that was handed over may have been renamed since.
	if !s.cfg.Unprivileged || s.records()[p.Replica].Tree == p.Tree || s.hasOuterFellow(p) {
		return own, nil
	}
	return "", refusef("root has not handed the tree %s to tarn: if that is right, run on this host as root: tarn allow-dataset -r %s %s",
		p.Dataset, display.ShellWord(p.Dataset), display.ShellWord(cmp.Or(dir, "/"+p.Dataset)))
}

// handed returns the directory of the allowed tree that contains a dataset, or "".
func handed(allowed map[string]string, dataset string) string {
	for name := dataset; name != "." && name != "/"; name = path.Dir(name) {
		if below, ok := allowed[name+"/"]; ok {
			return below
		}
	}
	return ""
}

// Handed reports whether root has allowed, in the record in dir, a tree that contains the dataset. Without tree it
// reports whether root has allowed the dataset alone.
func Handed(dir, dataset string, tree bool) bool {
	allowed, _ := load[string](filepath.Join(dir, allowedFile)) // an unreadable record allows nothing
	return tree && handed(allowed, dataset) != "" || !tree && allowed[dataset] != ""
}

func (s *Store) checkTree(p Place) error {
	allowed, err := load[string](filepath.Join(s.cfg.Dir, allowedFile))
	if err == nil {
		_, err = s.treeConsent(p, allowed, p.Path, "")
	}
	return err
}

// createParents creates datasets that are never mounted, the outermost first.
func (s *Store) createParents(ctx context.Context, missing []string) error {
	for _, parent := range missing {
		if _, claimed := s.Of(parent); claimed {
			return refusef("it waits for the copy %s above it", parent)
		}
		props := map[string]string{zfs.PropCanMount: "off", naming.MarkContainer: "on"}
		if above, _ := s.cfg.Engine.Dataset(ctx, path.Dir(parent)); above.Encrypted && (!above.KeyLoaded || above.Local(naming.MarkInert) != "") {
			props[zfs.PropEncryption] = "off" // it cannot inherit a key that is not loaded, or that streams replace
		}
		if err := s.cfg.Engine.Create(ctx, parent, props, false); err != nil {
			return err
		}
	}
	return nil
}

// dropParents destroys the parents that were created for a former place of a member, if they are empty now.
func (s *Store) dropParents(ctx context.Context, former Record) {
	for parent := path.Dir(former.Dataset); former.Tree != "" && strings.Contains(parent, "/"); parent = path.Dir(parent) {
		props, err := s.cfg.Engine.Get(ctx, parent, naming.MarkContainer, zfs.PropCanMount) // one that cannot be read stays
		if errors.Is(err, zfs.ErrNotExist) {                                                // a member may be released after the root of its deleted tree
			continue
		}
		needed := slices.ContainsFunc(s.fellows(former.Place), func(r Record) bool { return within(r.Dataset, parent) })
		if needed || props[naming.MarkContainer].Source != zfs.SourceLocal || props[zfs.PropCanMount].Value != "off" || s.cfg.Engine.Destroy(ctx, parent) != nil {
			return
		}
	}
}

func (s *Store) move(ctx context.Context, r Record, to string) error {
	s.change.Lock()
	defer s.change.Unlock()
	next := Place{Dataset: to, Tree: r.Tree}
	if err := cmp.Or(s.checkName(next), s.checkTree(next)); err != nil {
		return err
	}
	own, err := s.find(ctx, r.Dataset)
	there, unread := s.find(ctx, to)
	switch err = cmp.Or(err, unread); {
	case err != nil:
		return err
	case !own.exists || own.guid != r.GUID:
		return fmt.Errorf("%s has moved with its parent: %w", r.Dataset, zfs.ErrNotExist)
	case there.exists:
		return refusef("the copy cannot be renamed to %s, which exists: move that dataset out of the tree on this host, with `zfs rename %s NEW-NAME`",
			to, display.ShellWord(to))
	}
	if err := s.createParents(ctx, there.missing); err != nil {
		return err
	}
	defer s.dropParents(ctx, r)
	return s.cfg.Engine.Rename(ctx, r.Dataset, to)
}

func (s *Store) checkAside(replica, aside string) error {
	if _, inBase := s.cfg.Bases[path.Dir(path.Dir(aside))]; !inBase || !strings.HasPrefix(path.Base(aside), replica+"-") {
		return refusef("%s is no divergent copy of replica %s", aside, replica)
	}
	return zfs.ValidateComponent(replica)
}

func (s *Store) reunite(ctx context.Context, r Record, aside string) error {
	if err := s.checkAside(r.Replica, aside); err != nil {
		return err
	}
	list, err := s.cfg.Engine.Datasets(ctx, aside)
	for _, d := range list {
		if path.Dir(d.Name) == aside {
			err = errors.Join(err, s.cfg.Engine.Rename(ctx, d.Name, path.Join(r.Dataset, path.Base(d.Name))))
		}
	}
	return err
}
