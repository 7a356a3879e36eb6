package inplace

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

func TestDepartureWaitsFromTheLastArrival(t *testing.T) {
	const gap = leavePatience / 2
	for size, want := range map[int]time.Duration{4: 3 * gap, 5: 3*gap + leavePatience} {
		synctest.Test(t, func(t *testing.T) {
			var ds departures
			var members sync.WaitGroup
			var runs []int
			begun := time.Now()
			for i := range 4 {
				members.Go(func() {
					<-time.After(time.Duration(i) * gap)
					ds.join(t.Context(), "t", mounts.Mount{ID: fmt.Sprint(i)}, size, func(list []mounts.Mount) { runs = append(runs, len(list)) })
					if took := time.Since(begun); took != want || !slices.Equal(runs, []int{4}) {
						t.Errorf("member %d of %d: unmounts %v after %v, want one of 4 after %v", i, size, runs, took, want)
					}
				})
			}
			members.Wait()
			ds.join(t.Context(), "t", mounts.Mount{ID: "late"}, size, func([]mounts.Mount) { t.Error("a latecomer has waited") })
		})
	}
}

// A tree that leaves at once stays unchanged, also when it is mounted again. A file below a mountpoint is found.
func TestKernelTreeLeaves(t *testing.T) {
	if !realzfs.Kernel() {
		t.Skip("needs the kernel's ZFS: make suite-kernel-unmounts runs it")
	}
	pool, ctx := realzfs.NewPool(t, 256), t.Context()
	e, err := zfs.New(zfs.Config{Pools: []string{pool.Name}})
	must(t, err)
	s, err := Open(Config{Dir: t.TempDir(), Engine: e, Bases: map[string]string{pool.Name + "/tarn": pool.Dir + "/tarn"}})
	must(t, err)
	root, dir, members := pool.Name+"/web", pool.Dir+"/web", []string{"", "/a", "/a/busy", "/a/idle", "/b", "/b/idle"}
	leave := func() {
		s, err := Open(s.cfg) // the former one takes all for latecomers
		must(t, err)
		var tasks sync.WaitGroup
		for i := range members {
			tasks.Go(func() { must(t, s.Do(ctx, Leave, Place{Replica: fmt.Sprint(i)})) })
		}
		tasks.Wait()
	}
	for i, name := range members {
		must(t, e.Create(ctx, root+name, nil, false), e.Mount(ctx, root+name))
		must(t, s.Claim(ctx, Place{Replica: fmt.Sprint(i), Dataset: root + name, Path: dir + name, Tree: "t", Nested: name != ""}))
	}
	must(t, realzfs.Zfs("snapshot", "-r", root+"@before"), os.WriteFile(dir+"/a/busy/file", []byte("last"), 0o600))
	leave()
	for i, name := range members {
		if d, err := e.Dataset(ctx, root+name); err != nil || d.Mounted || (d.Written > 0) != (name == "/a/busy") {
			t.Errorf("%s: mounted %v, written %d: %v", root+name, d.Mounted, d.Written, err)
		}
		must(t, s.Do(ctx, Mount, Place{Replica: fmt.Sprint(i)}))
	}
	checkHidden := func() error { return s.Do(ctx, CheckHidden, Place{Dataset: pool.Name, Tree: "t"}) }
	must(t, unix.Mount(dir+"/a/busy", dir+"/a/busy", "", unix.MS_BIND, ""), checkHidden(), unix.Unmount(dir+"/a/busy", 0), e.Sync(ctx, pool.Name))
	for _, name := range []string{"", "/a", "/b"} {
		if d, err := e.Dataset(ctx, root+name); err != nil || d.Written > 0 {
			t.Errorf("%s has changed by %d bytes through its members' mounts: %v", root+name, d.Written, err)
		}
	}

	file, err := os.Open(dir + "/a/busy/file")
	must(t, err)
	defer file.Close()
	leave()
	for i, name := range members {
		if at, stays := zfs.MountedAt(root+name), i <= 2; (len(at) > 0) != stays {
			t.Errorf("%s is mounted at %v", root+name, at)
		} else if stays {
			must(t, os.WriteFile(dir+name+"/new", nil, 0o600))
		}
	}

	must(t, os.MkdirAll(dir+"/a/idle/logs", 0o755), os.WriteFile(dir+"/a/idle/logs/today", nil, 0o600), s.Do(ctx, Mount, Place{Replica: "3"}))
	if found, _ := errors.AsType[Refusal](checkHidden()); !strings.Contains(string(found), dir+"/a/idle/logs/today") {
		t.Errorf("the hidden file is not named: %q", found)
	}
	aside := t.TempDir()
	must(t, unix.Mount(dir+"/a", aside, "", unix.MS_BIND, ""), os.Remove(aside+"/idle/logs/today"), unix.Unmount(aside, 0), checkHidden())

	// The helper has died while a parent was read-only.
	must(t, unix.MountSetattr(unix.AT_FDCWD, dir+"/a", 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}))
	if d, err := e.Dataset(ctx, root+"/a"); !d.ReadOnly {
		t.Errorf("the worker would not notice a read-only mount: %v", err)
	}
	must(t, e.Set(ctx, root+"/a", map[string]string{zfs.PropReadOnly: "off"}), os.WriteFile(dir+"/a/later", nil, 0o600))
}

// A container with private mounts is named, and keeps its members while the host unmounts them and mounts them again.
func TestKernelTreeInAContainer(t *testing.T) {
	if !realzfs.Kernel() {
		t.Skip("needs the kernel's ZFS: make suite-kernel-unmounts runs it")
	}
	pool, ctx := realzfs.NewPool(t, 256), t.Context()
	e, err := zfs.New(zfs.Config{Pools: []string{pool.Name}})
	must(t, err)
	s, err := Open(Config{Dir: t.TempDir(), Engine: e, Bases: map[string]string{pool.Name + "/tarn": pool.Dir + "/tarn"}})
	must(t, err)
	root, dir := pool.Name+"/web", pool.Dir+"/web"
	for i, name := range []string{"", "/a"} {
		must(t, e.Create(ctx, root+name, nil, false), e.Mount(ctx, root+name))
		must(t, s.Claim(ctx, Place{Replica: fmt.Sprint(i), Dataset: root + name, Path: dir + name, Tree: "t", Nested: name != ""}))
	}
	container := exec.Command("sleep", "3600")
	container.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS} // Go makes its mounts private
	must(t, container.Start())
	defer func() { _, _ = container.Process.Kill(), container.Wait() }()

	want := fmt.Sprintf("pid %d (sleep) with its own mount at %q", container.Process.Pid, dir+"/a")
	if users, err := zfs.NewUsers().Of(ctx, dir+"/a"); !slices.Equal(users, []string{want}) {
		t.Errorf("the member is used by %q, want %q: %v", users, want, err)
	}
	must(t, s.Do(ctx, Clear, Place{Replica: "1"}), s.Do(ctx, Mount, Place{Replica: "1"}))
	must(t, os.WriteFile(fmt.Sprintf("/proc/%d/root%s/a/new", container.Process.Pid, dir), nil, 0o600))
	if _, err := os.Stat(dir + "/a/new"); err != nil {
		t.Errorf("the container has lost the member: %v", err)
	}
}
