package zfs_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// TestFence: after the fence nobody finds the files, whoever has some open; the dataset
// counts as busy until they are closed, and is as good as new then.
func TestFence(t *testing.T) {
	pool := realzfs.NewPool(t, 256)
	h := open(t, pool)
	ctx := t.Context()
	ds, path := pool.Name+"/base/f", pool.Dir+"/base/f"
	ok(t, h.Create(ctx, ds, map[string]string{zfs.PropCanMount: "on"}, true))
	ok(t, os.WriteFile(path+"/data", []byte("before"), 0o644))
	f, err := os.OpenFile(path+"/data", os.O_RDWR, 0)
	ok(t, err)
	for range 2 { // idempotent
		ok(t, zfs.Fence(ctx, ds))
	}
	if _, err := os.Stat(path + "/data"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("reachable after the fence: %v", err)
	}
	d, err := h.Dataset(ctx, ds)
	ok(t, err)
	if d.Mounted {
		t.Error("mounted after the fence")
	}
	_, err = f.WriteAt([]byte("after!"), 0)
	t.Logf("write through an open file: %v", err)
	if realzfs.Kernel() && !errors.Is(err, syscall.EROFS) {
		t.Errorf("an open file could be written after the fence: %v", err)
	}
	for _, force := range []bool{false, true} {
		fails(t, h.Unmount(ctx, ds, force), zfs.ErrBusy)
	}
	ok(t, f.Close())
	ok(t, h.Unmount(ctx, ds, false))
	ok(t, h.Mount(ctx, ds))
	b, err := os.ReadFile(path + "/data")
	ok(t, err)
	if realzfs.Kernel() && string(b) != "before" {
		t.Errorf("content after the fence: %q", b)
	}
	ok(t, zfs.Fence(ctx, ds))
	ok(t, h.Unmount(ctx, ds, false))
	ok(t, zfs.Fence(ctx, pool.Name+"/none"))
	fails(t, zfs.Fence(ctx, "-r"), zfs.ErrInvalid)
}

// With fileUser in its environment, the test program opens the file of its first argument, and uses it as the second
// says, under the name of the third. It tells that it is ready, and ends with its input.
const fileUser = "TARN_TEST_FILE_USER"

func init() {
	if os.Getenv(fileUser) == "" {
		return
	}
	use := map[string]struct{ open, protection, sharing int }{
		"maps":   {os.O_RDWR, syscall.PROT_READ | syscall.PROT_WRITE, syscall.MAP_SHARED},
		"opens":  {os.O_RDWR, syscall.PROT_READ, syscall.MAP_SHARED},
		"reads":  {os.O_RDONLY, syscall.PROT_READ, syscall.MAP_SHARED},
		"copies": {os.O_RDONLY, syscall.PROT_READ | syscall.PROT_WRITE, syscall.MAP_PRIVATE},
	}[os.Args[2]]
	file, unopened := syscall.Open(os.Args[1], use.open, 0)
	_, unmapped := syscall.Mmap(file, 0, 4096, use.protection, use.sharing)
	if err := errors.Join(unopened, unmapped, os.WriteFile("/proc/self/comm", []byte(os.Args[3]), 0)); err != nil {
		log.Fatal(err)
	}
	fmt.Println()
	_, _ = io.Copy(io.Discard, os.Stdin)
	os.Exit(0)
}

func TestFenceKillsOnlyWhomItCannotStop(t *testing.T) {
	self, err := os.Executable()
	ok(t, err)
	pool, ctx := realzfs.NewPool(t, 256), t.Context()
	h := open(t, pool)
	for _, name := range []string{"f", "f/child", "f/excluded", "other", "contained"} {
		ok(t, h.Create(ctx, pool.Name+"/"+name, map[string]string{zfs.PropCanMount: "on"}, true))
		ok(t, os.WriteFile(pool.Dir+"/"+name+"/db", make([]byte, 4096), 0o644))
	}
	type program struct {
		dataset, does, name string
		killed              bool
	}
	programs := []program{
		{"f", "maps", "app", true},
		{"f/child", "maps", "app", true},
		{"f/excluded", "maps", "app", false},
		{"f", "opens", "app", !realzfs.Kernel()},
		{"f", "reads", "app", false},
		{"f", "copies", "app", false},
		{"f", "opens", "ganesha.nfsd", false},
		{"other", "maps", "app", false},
	}
	if realzfs.Kernel() {
		programs = append(programs, program{"contained", "maps", "app", true})
	}
	var ends []func()
	for _, p := range programs {
		cmd := exec.CommandContext(ctx, self, pool.Dir+"/"+p.dataset+"/db", p.does, p.name)
		cmd.Env, cmd.Stderr = []string{fileUser + "=1"}, os.Stderr
		if p.dataset == "contained" {
			cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		}
		in, err := cmd.StdinPipe()
		ok(t, err)
		out, err := cmd.StdoutPipe()
		ok(t, err)
		ok(t, cmd.Start())
		_, err = out.Read(make([]byte, 1))
		ok(t, err)
		ends = append(ends, func() {
			ok(t, in.Close())
			if err := cmd.Wait(); (err != nil) != p.killed {
				t.Errorf("%+v has ended with %v", p, err)
			}
		})
	}
	if realzfs.Kernel() { // as an agent does that stops by itself
		ok(t, syscall.Unmount(pool.Dir+"/contained", 0))
	}
	for _, name := range []string{"f", "f/child", "contained"} {
		ok(t, zfs.Fence(ctx, pool.Name+"/"+name))
	}
	for _, end := range ends {
		end()
	}
	for _, name := range []string{"f/child", "f/excluded", "f"} {
		ok(t, h.Unmount(ctx, pool.Name+"/"+name, false))
	}
}
