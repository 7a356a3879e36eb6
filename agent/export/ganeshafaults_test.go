package export

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A server that is stopped answers nobody, and its process lives: it is started again.
func TestHungGaneshaIsStartedAgain(t *testing.T) {
	dir := shortDir(t)
	server := freePort(t)
	g := newGanesha(t, dir, server)
	g.runner.every = 100 * time.Millisecond
	runExporter(t, g)
	until(t, 2*time.Minute, func() error { return g.runner.answers(t.Context()) })
	a := share(t, filepath.Join(dir, "a"))
	mustApply(t, g, a, exportsOf(shareFSID, rule("w", "127.0.0.5", rw)), false)
	client := newClient(t, 4, "127.0.0.5", server)
	client.mustRead(a+"/hello", "hello\n")
	pid := ganeshaPID(g.runner.layout)
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	until(t, 5*time.Minute, func() error {
		if now := ganeshaPID(g.runner.layout); now == 0 || now == pid {
			return fmt.Errorf("process is %d, was %d", now, pid)
		}
		return Ask(t.Context(), server.String(), 4)
	})
	client.mustRead(a+"/hello", "hello\n")
}

// NFS-Ganesha has all files of exports open at once when it starts.
func TestGaneshaStartsWithMoreExportsThanTheUsualLimit(t *testing.T) {
	dir := shortDir(t)
	server := freePort(t)
	g := newGanesha(t, dir, server)
	if err := g.runner.write(); err != nil {
		t.Fatal(err)
	}
	for i := range 300 {
		file := filepath.Join(g.runner.layout.exports(), fmt.Sprintf("other%d.conf", i))
		if err := os.WriteFile(file, []byte("# nothing\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var usual unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &usual); err != nil {
		t.Fatal(err)
	}
	// What this process has is what those that it starts get.
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 256, Max: usual.Max}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: usual.Cur, Max: usual.Max}); err != nil {
			t.Error(err)
		}
	})
	runExporter(t, g)
	until(t, 2*time.Minute, func() error { return Ask(t.Context(), server.String(), 4) })
}

// The agent was killed, and its configuration changed: what an earlier run left listens at the
// old address.
func TestGaneshaListensWhereItIsTold(t *testing.T) {
	dir := shortDir(t)
	old := freePort(t)
	server := netip.AddrPortFrom(old.Addr().Next(), old.Port())
	first := newGanesha(t, dir, old)
	if err := errors.Join(first.runner.write(), first.runner.start(t.Context())); err != nil {
		t.Fatal(err)
	}
	second := newGanesha(t, dir, server)
	runExporter(t, second)
	until(t, 2*time.Minute, func() error { return Ask(t.Context(), server.String(), 4) })
	if err := Ask(t.Context(), old.String(), 4); err == nil {
		t.Errorf("%s is served, too", old)
	}
}

// NFS-Ganesha may keep a file open whose client is gone. What is not exported any more can be
// unmounted all the same, and other shares are served.
func TestGaneshaLetsGoOfWhatIsRemoved(t *testing.T) {
	dir := shortDir(t)
	server := freePort(t)
	a, b := share(t, filepath.Join(dir, "a")), share(t, filepath.Join(dir, "b"))
	g := newGanesha(t, dir, server)
	once := filepath.Join(dir, "once")
	if err := os.WriteFile(once, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	leaky := []string{"/bin/sh", "-c", `if rm "$0"; then exec 9<"$1"; fi; shift; exec ganesha.nfsd "$@"`, once, a + "/hello"}
	g.runner.server = append(leaky, g.runner.server[1:]...)
	runExporter(t, g)
	until(t, 2*time.Minute, func() error { return g.runner.answers(t.Context()) })
	mustApply(t, g, a, exportsOf(shareFSID, rule("w", "127.0.0.5", rw)), false)
	mustApply(t, g, b, exportsOf("0198f0aa-1111-7222-8333-444455557777", rule("w", "127.0.0.5", rw)), false)
	pid := ganeshaPID(g.runner.layout)
	if !hasOpen(pid, a) {
		t.Fatal("the test did not keep the file open")
	}
	mustRemove(t, g, a)
	if hasOpen(ganeshaPID(g.runner.layout), a) {
		t.Error("a removed share is kept open")
	}
	client := newClient(t, 4, "127.0.0.5", server)
	until(t, 2*time.Minute, func() error {
		_, err := client.read(b + "/hello")
		return err
	})
	client.mustNotRead(a + "/hello")
}

// An export that the table has lost is replaced: its clients do not keep their access.
func TestGaneshaServesWhatTheTableLacks(t *testing.T) {
	dir := shortDir(t)
	server := freePort(t)
	a := share(t, filepath.Join(dir, "a"))
	g := newGanesha(t, dir, server)
	runExporter(t, g)
	until(t, 2*time.Minute, func() error { return g.runner.answers(t.Context()) })
	mustApply(t, g, a, exportsOf(shareFSID, rule("w", "127.0.0.5", rw)), false)
	g.mu.Lock()
	err := g.table.remove(a)
	g.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	mustApply(t, g, a, exportsOf("0198f0aa-1111-7222-8333-444455557777", rule("w", "127.0.0.6", rw)), false)
	client := newClient(t, 4, "127.0.0.6", server)
	until(t, 2*time.Minute, func() error {
		_, err := client.read(a + "/hello")
		return err
	})
	newClient(t, 4, "127.0.0.5", server).mustNotRead(a + "/hello")
}

func TestGaneshaRemovesTogetherAndBlamesOne(t *testing.T) {
	dir := shortDir(t)
	server := freePort(t)
	a, b := share(t, filepath.Join(dir, "a")), share(t, filepath.Join(dir, "b"))
	g := newGanesha(t, dir, server)
	runExporter(t, g)
	until(t, 2*time.Minute, func() error { return g.runner.answers(t.Context()) })
	mustApply(t, g, a, exportsOf(shareFSID, rule("w", "127.0.0.5", rw)), false)
	mustApply(t, g, b, exportsOf("0198f0aa-1111-7222-8333-444455557777", rule("w", "127.0.0.5", rw)), false)
	g.removals.add(b, false)
	wrong := g.removals.add("no/mountpoint", false)
	mustRemove(t, g, a)
	if <-wrong.done == nil {
		t.Error("a relative path was taken as a mountpoint")
	}
	client := newClient(t, 4, "127.0.0.5", server)
	client.mustNotRead(a + "/hello")
	client.mustNotRead(b + "/hello")
}

// The exports of a tree lie inside each other, and come and go in any order.
func TestGaneshaKeepsExportsInsideEachOtherApart(t *testing.T) {
	dir := shortDir(t)
	server := freePort(t)
	outer := share(t, filepath.Join(dir, "outer"))
	inner := share(t, filepath.Join(outer, "inner"))
	g := newGanesha(t, dir, server)
	runExporter(t, g)
	until(t, 2*time.Minute, func() error { return g.runner.answers(t.Context()) })
	pid := ganeshaPID(g.runner.layout)
	mustApply(t, g, inner, exportsOf("0198f0aa-1111-7222-8333-444455557777", rule("w", "127.0.0.6", rw)), false)
	mustApply(t, g, outer, exportsOf(shareFSID, rule("w", "127.0.0.5", rw), rule("v", "127.0.0.6", rw)), false)
	outsider, insider := newClient(t, 4, "127.0.0.5", server), newClient(t, 4, "127.0.0.6", server)
	until(t, 2*time.Minute, func() error {
		_, err := outsider.read(outer + "/hello")
		return err
	})
	outsider.mustNotRead(inner + "/hello")

	mustRemove(t, g, outer)
	insider.mustNotRead(outer + "/hello")
	if _, err := insider.read(inner + "/hello"); err != nil || ganeshaPID(g.runner.layout) != pid {
		t.Errorf("the inner export has not outlived the outer one in the same server: %v", err)
	}
}
