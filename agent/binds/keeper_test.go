package binds

import (
	"context"
	"errors"
	"os"
	"path"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"tarn/internal/mountpoint"
	"tarn/internal/mounts"
	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

func TestMain(m *testing.M) { os.Exit(realzfs.Main(m)) }

// bindRig is a replica on a real pool, and a directory for its bind mounts.
type bindRig struct {
	*testing.T
	keeper                      *Keeper
	replicas                    *Replicas
	engine                      *zfs.Host
	replica, dataset, home, out string
}

func newBindRig(t *testing.T) *bindRig {
	pool := realzfs.NewPool(t, 128)
	e, err := zfs.New(zfs.Config{Pools: []string{pool.Name}})
	must(t, err)
	r := &bindRig{T: t, engine: e, replica: "r", dataset: pool.Name + "/media", home: pool.Dir + "/media", out: t.TempDir()}
	must(t, unix.Mount("none", r.out, "tmpfs", 0, ""))
	t.Cleanup(func() { must(t, unix.Unmount(r.out, unix.MNT_DETACH)) })
	r.replicas = &Replicas{InPlace: []Dataset{{Name: r.dataset, Home: r.home, Replica: "r"}}, Bases: []string{pool.Name + "/tarn"}}
	r.keeper = NewKeeper(Config{
		Dir: t.TempDir(), Etc: r.out, Replicas: func() Replicas { return *r.replicas },
		Unsealed: func(dir string, err error) { t.Logf("%s: %v", dir, err) },
		Destroyed: func(ctx context.Context, name string) bool {
			_, err := e.Datasets(ctx, name)
			return errors.Is(err, zfs.ErrNotExist)
		},
	})
	must(t, e.Create(t.Context(), r.dataset, nil, false), e.Mount(t.Context(), r.dataset))
	must(t, os.Mkdir(r.home+"/films", 0o755), os.WriteFile(r.home+"/films/a", nil, 0o644))
	return r
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// fence does what the dead-man does. The record is as late as a slow disk can make it.
func (r *bindRig) fence() {
	before := BeforeFence()
	must(r.T, zfs.Fence(r.Context(), r.dataset))
	r.tend(Routine)
	must(r.T, before.Record(r.keeper.cfg.Dir, r.dataset, *r.replicas))
}

func (r *bindRig) bind(source, name string) string {
	dir := r.out + "/" + name
	must(r.T, os.Mkdir(dir, 0o755), unix.Mount(r.home+source, dir, "", unix.MS_BIND, ""))
	return dir
}

func (r *bindRig) tend(event Event) []Bind {
	r.Helper()
	all, err := r.keeper.Tend(r.Context(), event, r.replica)
	must(r.T, err)
	return all
}

func (r *bindRig) unmount() {
	r.tend(Unbind)
	must(r.T, r.engine.Unmount(r.Context(), r.dataset, false))
}

func (r *bindRig) mount() []Bind {
	must(r.T, r.engine.Mount(r.Context(), r.dataset))
	return r.tend(Rebind)
}

// expect checks a directory: "rw" or "ro" for a mount of the dataset, and otherwise "sealed" or "open".
func (r *bindRig) expect(dir, want string) {
	r.Helper()
	table, err := mounts.Read()
	got := "sealed"
	if m, _ := table.At(dir); m.Source == r.dataset {
		got, _, _ = strings.Cut(m.Options, ",")
	} else if os.Mkdir(dir+"/probe", 0o700) == nil {
		got, err = "open", os.Remove(dir+"/probe")
	}
	if err != nil || got != want {
		r.Errorf("%s is %s, want %s: %v", dir, got, want, err)
	}
}

func TestBindMountsComeBackWithTheirDataset(t *testing.T) {
	r := newBindRig(t)
	whole, films := r.bind("", "whole"), r.bind("/films", "films")
	must(t, unix.Mount("", films, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""))
	r.unmount()
	r.tend(Routine)
	r.expect(whole, "sealed")
	r.expect(films, "sealed")

	r.keeper = NewKeeper(r.keeper.cfg)
	r.mount()
	r.expect(whole, "rw")
	r.expect(films, "ro")
	_, err := os.Stat(films + "/a")
	must(t, err)

	r.fence()
	r.expect(whole, "sealed")
	must(t, r.engine.Set(t.Context(), r.dataset, map[string]string{zfs.PropReadOnly: "on"}))
	r.mount() // as a copy
	r.expect(whole, "ro")
	must(t, r.engine.Set(t.Context(), r.dataset, map[string]string{zfs.PropReadOnly: "off"}))
	r.tend(Routine)
	r.expect(whole, "rw")
	r.expect(films, "ro")

	must(t, unix.Unmount(whole, 0))
	r.expect(whole, "open")
	r.unmount()
	r.expect(whole, "open") // a person has removed it
	must(t, r.engine.Mount(t.Context(), r.dataset), Return(r.keeper.cfg.Dir))
	r.expect(films, "ro")
	must(t, unix.Unmount(films, 0))
	r.expect(films, "open")
}

func TestBindMountFollowsNoLinkAndHidesNothing(t *testing.T) {
	r := newBindRig(t)
	films, reused, used := r.bind("/films", "films"), r.bind("", "reused"), r.out+"/used"
	must(t, os.MkdirAll(used, 0o755), os.WriteFile(used+"/written", nil, 0o600), os.WriteFile(r.out+"/fstab", []byte(r.home+" "+used+" none bind,ro\n"), 0o600))
	r.tend(Unbind)
	must(t, os.Rename(r.home+"/films", r.home+"/moved"), os.Symlink("/etc", r.home+"/films"), unix.Mount("none", reused, "tmpfs", 0, ""))
	if all := r.tend(Rebind); len(all) != 2 || !strings.Contains(all[0].Error, "symbolic link") || !strings.Contains(all[1].Error, "would hide") {
		t.Errorf("got %+v", all)
	}
	r.expect(films, "sealed")
	r.expect(reused, "open")

	must(t, os.Remove(r.home+"/films"), os.Rename(r.home+"/moved", r.home+"/films"), os.Remove(used+"/written"))
	r.tend(Routine)
	r.expect(films, "rw")
	r.expect(used, "ro")
	r.unmount()
	if all := r.tend(Forget); len(all) > 0 {
		t.Errorf("%+v remain", all)
	}
	r.expect(films, "open")
}

// addMember returns a rig for a further replica, which is mounted in the first.
func (r *bindRig) addMember(name string) *bindRig {
	m := *r
	m.replica, m.dataset, m.home = name, r.dataset+"/"+name, r.home+"/"+name
	must(r.T, r.engine.Create(r.Context(), m.dataset, nil, false), r.engine.Mount(r.Context(), m.dataset))
	r.replicas.InPlace = append(r.replicas.InPlace, Dataset{Name: m.dataset, Home: m.home, Replica: name})
	return &m
}

func (r *bindRig) shows(dir string) bool {
	table, err := mounts.Read()
	must(r.T, err)
	m, _ := table.At(dir)
	return m.Source == r.dataset
}

func TestBindMountShowsTheSameMembersAgain(t *testing.T) {
	r := newBindRig(t)
	must(t, unix.Mount("", r.home, "", unix.MS_SHARED, ""))
	member := r.addMember("private")
	plain, all := r.bind("", "plain"), r.out+"/all"
	must(t, os.Mkdir(all, 0o755), unix.Mount(r.home, all, "", unix.MS_BIND|unix.MS_REC, ""))
	must(t, unix.MountSetattr(unix.AT_FDCWD, all, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}))
	r.tend(Routine)
	member.unmount()
	r.unmount()
	must(t, r.engine.Mount(t.Context(), r.dataset), unix.Mount("", r.home, "", unix.MS_SHARED, ""))
	r.tend(Rebind)
	member.mount()
	if r.expect(plain, "rw"); member.shows(plain + "/private") {
		t.Error("a plain bind mount shows a member")
	}
	member.expect(all+"/private", "ro")
	must(t, unix.Unmount(all+"/private", 0))
	member.expect(member.home, "rw")
	member.unmount()
	r.unmount()
	r.tend(Forget)
}

func TestBindMountInAnotherReplicaWaitsForIt(t *testing.T) {
	r := newBindRig(t)
	holder := r.addMember("home")
	whole := holder.bind("", "whole")
	inHolder, inBind := holder.home+"/films", whole+"/again"
	for _, dir := range []string{inHolder, inBind} {
		must(t, os.Mkdir(dir, 0o755), unix.Mount(r.home+"/films", dir, "", unix.MS_BIND, ""))
	}
	r.tend(Routine)
	holder.unmount()
	r.unmount()
	r.mount()
	holder.mount()
	r.expect(inHolder, "rw")
	r.expect(inBind, "rw")
	must(t, unix.Unmount(inBind, 0))
	r.expect(inBind, "open") // a seal would be copied
	holder.unmount()
	r.unmount()
	holder.tend(Forget)
}

func TestBoundFileTakesNoWritesWhileAway(t *testing.T) {
	r := newBindRig(t)
	file := r.out + "/app.conf"
	must(t, os.WriteFile(file, nil, 0o600), unix.Mount(r.home+"/films/a", file, "", unix.MS_BIND, ""))
	r.unmount()
	if os.WriteFile(file, []byte("lost"), 0o600) == nil {
		t.Error("the write has landed beside the share")
	}
	r.mount()
	must(t, os.WriteFile(file, []byte("kept"), 0o600))
	if text, _ := os.ReadFile(r.home + "/films/a"); string(text) != "kept" {
		t.Errorf("the share has %q", text)
	}
	r.unmount()
	r.tend(Forget)
	must(t, os.Remove(file))
}

func TestNewLineOfFstabIsMountedOnACopy(t *testing.T) {
	r := newBindRig(t)
	dir := r.out + "/export"
	must(t, r.engine.Unmount(t.Context(), r.dataset, false), r.engine.Set(t.Context(), r.dataset, map[string]string{zfs.PropReadOnly: "on"}))
	r.mount()
	must(t, os.WriteFile(r.out+"/fstab", []byte(r.home+" "+dir+" none bind,nofail\n"), 0o600))
	if all := r.tend(Routine); len(all) != 1 || !strings.Contains(all[0].Error, "missing") {
		t.Errorf("without its directory: %+v", all)
	}
	must(t, os.Mkdir(dir, 0o755))
	r.tend(Routine)
	r.expect(dir, "ro")
	must(t, r.engine.Set(t.Context(), r.dataset, map[string]string{zfs.PropReadOnly: "off"}))
	r.tend(Routine)
	r.expect(dir, "rw")
	r.unmount()
	r.tend(Forget)
}

// At a boot, systemd binds the empty directory, and the mounts of the tree propagate to that.
func TestPlainBindMountOfABootShowsNoMember(t *testing.T) {
	r := newBindRig(t)
	early, late := r.addMember("early"), r.addMember("late")
	early.unmount()
	late.unmount()
	r.unmount()
	must(t, unix.Mount("", path.Dir(r.home), "", unix.MS_SHARED, ""), os.MkdirAll(r.home, 0o755))
	dir := r.bind("", "export")
	must(t, os.WriteFile(r.out+"/fstab", []byte(r.home+" "+dir+" none bind,ro\n"), 0o600))
	r.tend(Routine)
	r.expect(dir, "sealed") // although the directory of this pool cannot be made immutable
	must(t, r.engine.Mount(t.Context(), r.dataset), r.engine.Mount(t.Context(), early.dataset))
	if !early.shows(dir + "/early") {
		t.Fatal("the mounts have not propagated")
	}
	r.tend(Rebind)
	late.mount()
	if r.expect(dir, "ro"); early.shows(dir+"/early") || late.shows(dir+"/late") || !early.shows(early.home) {
		t.Error("it shows a member, or the member is unmounted")
	}
	early.unmount()
	late.unmount()
	r.unmount()
	r.tend(Forget)
	must(t, unix.Unmount(dir, 0))
}

func TestBindMountThatWasJustRemovedStaysAway(t *testing.T) {
	r := newBindRig(t)
	removed, fenced, listed := r.bind("", "removed"), r.bind("", "fenced"), r.bind("", "listed")
	must(t, os.WriteFile(r.out+"/fstab", []byte(r.home+" "+listed+" none bind,nofail\n"), 0o600))
	r.tend(Routine)
	must(t, unix.Unmount(removed, 0), unix.Unmount(listed, 0))
	r.fence()
	r.tend(Routine)
	r.expect(listed, "sealed")
	r.mount()
	r.expect(removed, "open")
	r.expect(fenced, "rw")
	r.expect(listed, "rw")
	r.unmount()
	r.tend(Forget)
}

func TestBindMountsOfUnusualPlacesComeBack(t *testing.T) {
	r := newBindRig(t)
	over, pool := r.out+"/over", r.out+"/pool"
	must(t, os.Mkdir(over, 0o755), unix.Mount("partition", over, "tmpfs", 0, ""), unix.Mount(r.home, over, "", unix.MS_BIND, ""))
	linked := r.bind("", "linked")
	must(t, os.Symlink(r.out, r.out+"/link"), os.WriteFile(r.out+"/fstab", []byte(r.home+" "+r.out+"/link/linked none bind\n"), 0o600))
	must(t, os.Mkdir(pool, 0o755), unix.Mount(path.Dir(r.home), pool, "", unix.MS_BIND|unix.MS_REC, ""), unix.Mount("", pool, "", unix.MS_PRIVATE|unix.MS_REC, ""))
	r.tend(Routine)
	r.unmount()
	for _, b := range r.mount() {
		if b.Error != "" {
			t.Errorf("%+v", b)
		}
	}
	for _, dir := range []string{over, linked, pool + "/media"} {
		r.expect(dir, "rw")
	}
	r.unmount()
	r.tend(Forget)
	must(t, unix.Unmount(pool, unix.MNT_DETACH))
}

func TestBindMountOfAnExcludedDatasetComesBack(t *testing.T) {
	r := newBindRig(t)
	guest := r.addGuest("excluded", r.home+"/excluded")
	dir := guest.bind("", "export")
	guest.unmount()
	r.unmount()
	guest.expect(dir, "sealed")
	r.mount()
	guest.mount()
	guest.expect(dir, "rw")

	must(t, r.engine.Unmount(t.Context(), guest.dataset, false)) // as a person does
	if all := r.tend(Routine); len(all) > 0 {
		t.Errorf("%+v remain", all)
	}
	guest.expect(dir, "open")
}

func TestLineOfFstabWaitsForItsExcludedDataset(t *testing.T) {
	r := newBindRig(t)
	guest, spared := r.addGuest("excluded", r.home+"/excluded"), r.addGuest("spared", r.out+"/spared")
	dir, untouched := guest.bind("", "export"), spared.bind("", "untouched")
	must(t, os.WriteFile(r.out+"/fstab", []byte(guest.home+" "+dir+" none bind,nofail\n"), 0o600))
	if all := r.tend(Unbind); len(all) != 1 || all[0].Dir != dir {
		t.Errorf("beside %s: %+v", untouched, all)
	}
	must(t, r.engine.Unmount(t.Context(), guest.dataset, false), os.MkdirAll(guest.home, 0o755))
	r.tend(Rebind)
	r.expect(dir, "sealed")
	guest.mount()
	guest.expect(dir, "rw")

	guest.unmount()
	must(t, r.engine.Destroy(t.Context(), guest.dataset), os.MkdirAll(guest.home, 0o755), r.engine.Unmount(t.Context(), spared.dataset, false))
	r.tend(Rebind)
	r.expect(dir, "rw") // a directory has taken its place
	r.unmount()
	r.tend(Forget)
}

func TestBindMountByHandEndsWithTheBoot(t *testing.T) {
	r := newBindRig(t)
	byHand, listed := r.bind("", "chroot"), r.bind("", "listed")
	must(t, os.WriteFile(r.out+"/fstab", []byte(r.home+" "+listed+" none bind,nofail\n"), 0o600))
	r.unmount()
	r.keeper = NewKeeper(r.keeper.cfg)
	r.keeper.boot = "next"
	r.tend(Routine)
	r.expect(byHand, "open")
	r.expect(listed, "sealed")
	r.mount()
	r.expect(byHand, "open")
	r.expect(listed, "rw")
	r.unmount()
	r.tend(Forget)
}

func TestLineOfFstabIsSealedBelowTheBase(t *testing.T) {
	r := newBindRig(t)
	r.replica, *r.replicas = path.Base(r.dataset), Replicas{Bases: []string{path.Dir(r.dataset)}}
	dir := r.bind("", "listed")
	must(t, os.WriteFile(r.out+"/fstab", []byte(r.home+" "+dir+" none bind,nofail\n"), 0o600))
	r.unmount()
	r.tend(Routine)
	r.expect(dir, "sealed")
	r.mount()
	r.expect(dir, "rw")
	r.unmount()
	r.tend(Forget)
	r.tend(Routine)
	r.expect(dir, "open")
}

func TestBindMountOfACoverGetsItsDataset(t *testing.T) {
	r := newBindRig(t)
	r.unmount()
	must(t, os.MkdirAll(r.home, 0o755), mountpoint.Cover(r.home))
	dir := r.bind("", "export")
	must(t, os.WriteFile(r.out+"/fstab", []byte(r.home+" "+dir+" none bind,nofail\n"), 0o600))
	r.tend(Routine)
	must(t, mountpoint.Uncover(r.home))
	r.mount()
	r.expect(dir, "rw")
	r.unmount()
	r.tend(Forget)
}

// addGuest returns a rig for a dataset below the replica that is none itself.
func (r *bindRig) addGuest(name, home string) *bindRig {
	g := *r
	g.dataset, g.home = r.dataset+"/"+name, home
	must(r.T, r.engine.Create(r.Context(), g.dataset, map[string]string{zfs.PropMountpoint: home}, false), r.engine.Mount(r.Context(), g.dataset))
	return &g
}
