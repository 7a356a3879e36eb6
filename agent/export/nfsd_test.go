package export

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/agent/netns"
	tarnv1 "tarn/proto/tarn/v1"
)

// nfsdRig has a server and its clients in one namespace. Scripts run there, in dir.
type nfsdRig struct {
	anonymous *uint32 // the user and group of the next exports
	*Nfsd
	t     *testing.T
	dir   string
	stop  func()
	grace time.Duration
}

func (r *nfsdRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *nfsdRig) sh(script string) {
	r.t.Helper()
	var out []byte
	cmd := exec.Command("sh", "-exc", "cd "+r.dir+"; "+script)
	if err := r.config.Namespace.Do(func() (err error) { out, err = cmd.CombinedOutput(); return err }); err != nil {
		r.t.Fatalf("%v: %s", err, out)
	}
}

func (r *nfsdRig) run() {
	in := netns.Namespace(r.dir + "/net")
	n, err := NewNfsd(NfsdConfig{Table: r.dir + "/table", Dir: r.dir, Namespace: in, Host: "127.0.0.1", Threads: 2, Grace: r.grace, Logger: slog.Default()})
	r.must(errors.Join(err, in.Make(), Remember(r.dir, n)))
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := n.Run(ctx); err != nil {
			r.t.Error(err)
		}
	})
	r.Nfsd, r.stop = n, func() { cancel(); running.Wait() }
	r.t.Cleanup(r.stop)
}

func (r *nfsdRig) allow(name, to string, squash tarnv1.Squash, readOnly bool) {
	r.t.Helper()
	_, _, err := r.Apply(r.t.Context(), r.dir+"/"+name, &tarnv1.Exports{
		Path: "/" + name, Fsid: uuid.NewSHA1(uuid.Nil, []byte(name)).String(), Squash: squash, Anonuid: r.anonymous, Anongid: r.anonymous,
		Rules: []*tarnv1.ExportRule{{AccessTo: to, AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}},
	}, readOnly)
	r.must(err)
}

func TestKernelNFSInANamespace(t *testing.T) {
	if os.Getenv("TARN_VM") == "" {
		t.Skip("needs the kernel's NFS: make suite-kernel-exports")
	}
	r := &nfsdRig{t: t, dir: "/run/nfsd-test"}
	r.must(exec.Command("sh", "-ec", "mkdir "+r.dir+"; pidof rpc.mountd || nfs-up; rpcinfo -p >/run/registered").Run())
	r.run()
	r.sh("mkdir a b v3 v4 sub other; mount -t tmpfs a a; mount -t tmpfs b b; mkdir a/d; ln -s /etc a/out; mkfifo a/pipe")
	r.allow("a", "127.0.0.0/8", tarnv1.Squash_SQUASH_ROOT, false)
	r.allow("b", "192.0.2.0/24", tarnv1.Squash_SQUASH_NONE, false)
	r.sh("mount -t nfs -o vers=3,nolock 127.0.0.1:/a v3; mount -t nfs 127.0.0.1:/a v4; grep 'v4 .*vers=4.2' /proc/mounts")
	r.sh("echo x >v3/f; grep x v4/f; [ $(stat -c %u a/f) = 65534 ]")
	r.sh("touch a/d/below; mount -t nfs -o vers=3,nolock 127.0.0.1:/a/d sub; ls sub/below; umount sub")
	r.sh("for p in b a/out a/pipe a/../.. ''; do mount -t nfs -o vers=3,nolock 127.0.0.1:/$p sub 2>&1 | grep denied; done")
	r.sh("mount -t nfs 127.0.0.1:/ sub; [ \"$(ls sub)\" = a ]; umount sub")

	// A promotion makes the share's own mount writable, after it was offered.
	r.sh("mkdir c; mount -t tmpfs c c; mount -o remount,bind,ro c")
	r.allow("c", "127.0.0.1", tarnv1.Squash_SQUASH_NONE, true)
	r.sh("mount -o remount,bind,rw c")
	r.allow("c", "127.0.0.1", tarnv1.Squash_SQUASH_NONE, false)
	r.sh("mount -t nfs -o vers=3,nolock 127.0.0.1:/c sub; touch sub/promoted; umount sub")
	r.must(r.Remove(t.Context(), r.dir+"/c"))
	r.sh("umount c")

	r.allow("a", "127.0.0.1", tarnv1.Squash_SQUASH_ROOT, true)
	r.sh("touch v3/g 2>&1 | grep Read-only; touch v4/g 2>&1 | grep Read-only")
	r.anonymous = new(uint32(1001))
	r.allow("a", "127.0.0.1", tarnv1.Squash_SQUASH_ALL, false)
	r.sh("touch v3/anonymous; [ $(stat -c %u:%g a/anonymous) = 1001:1001 ]")
	r.anonymous = nil
	r.allow("a", "127.0.0.1", tarnv1.Squash_SQUASH_NONE, false)
	r.allow("b", "127.0.0.1", tarnv1.Squash_SQUASH_NONE, false)
	r.sh("touch v4/g; [ $(stat -c %u a/g) = 0 ]")

	r.stop()
	r.sh("echo served without tarn >v4/h")
	r.run()
	<-r.ready
	r.sh("mount -t nfs -o vers=4.1 127.0.0.1:/b other")

	// A dead-man takes one share from a client that has it open, and the other one is served on.
	open, err := os.OpenFile(r.dir+"/v4/open", os.O_CREATE|os.O_WRONLY|os.O_SYNC, 0o644)
	r.must(errors.Join(err, Sever(t.Context(), r.dir, r.dir+"/a")))
	if _, err := open.WriteString("late"); err == nil {
		t.Error("a severed share was written")
	}
	_ = open.Close()
	r.sh("umount a; echo x >other/f; umount v3 v4 other")
	r.must(errors.Join(r.Remove(t.Context(), r.dir+"/a"), r.Remove(t.Context(), r.dir+"/b")))
	r.sh("grep ^0 nfsd/threads; umount b")
	r.stop()
	r.must(errors.Join(Retire(t.Context(), r.dir), r.config.Namespace.Destroy()))
	r.must(exec.Command("sh", "-ec", "rpcinfo -p | cmp - /run/registered; ! grep "+r.dir+" /proc/mounts").Run())
}

func TestKernelNFSLeadsToAMember(t *testing.T) {
	if os.Getenv("TARN_VM") == "" {
		t.Skip("needs the kernel's NFS: make suite-kernel-exports")
	}
	r := &nfsdRig{t: t, dir: "/run/nfsd-member"}
	r.must(exec.Command("sh", "-ec", "mkdir "+r.dir+"; pidof rpc.mountd || nfs-up").Run())
	r.run()
	r.sh("mkdir a m; mount -t tmpfs -o mode=700 a a; mkdir -p a/d/home a/other; touch a/secret; mount -t tmpfs home a/d/home")
	_, _, err := r.Apply(t.Context(), r.dir+"/a/d/home", &tarnv1.Exports{
		Path: "/a/d/home", Member: true, Fsid: shareFSID, Rules: []*tarnv1.ExportRule{rule("1", "127.0.0.1", rw)},
	}, false)
	r.must(err)
	r.allow("a", "192.0.2.0/24", tarnv1.Squash_SQUASH_ROOT, false)
	r.sh("mount -t nfs 127.0.0.1:/a/d/home m; grep '/m .*vers=4' /proc/mounts; touch m/file; umount m")
	r.sh(`mount -t nfs 127.0.0.1:/a m; [ "$(ls m)" = d ]; cat m/secret 2>&1 | grep 'No such'; umount m`)
	r.sh("mount -t nfs -o vers=3,nolock 127.0.0.1:/a m 2>&1 | grep denied")
	r.must(errors.Join(r.Remove(t.Context(), r.dir+"/a/d/home"), r.Remove(t.Context(), r.dir+"/a")))
	r.stop()
	r.must(errors.Join(Retire(t.Context(), r.dir), r.config.Namespace.Destroy()))
}

func TestPassagesLeadThroughClosedDatasetsOnly(t *testing.T) {
	top, hr, ann := Export{Name: "/t"}, Export{Name: "/t/d/hr"}, Export{Name: "/t/d/hr/e/ann"}
	for want, reached := range map[string][]Export{
		"/t /t/d /t/d/hr /t/d/hr/e": {ann},
		"/t/d/hr /t/d/hr/e":         {top, ann},
		"/t /t/d":                   {hr, ann},
		"":                          {top, hr},
	} {
		if got := strings.Join(passages([]Export{top, hr, ann}, reached), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOnlyClientsOfAMemberGetAPassage(t *testing.T) {
	dir := t.TempDir()
	n, err := NewNfsd(NfsdConfig{Table: dir + "/table", Dir: dir})
	clients, _ := clientsOf([]*tarnv1.ExportRule{rule("1", "192.0.2.1", rw)}, false, anyPrefix)
	top, member := Export{Mountpoint: "/p/t", Name: "/t"}, Export{Mountpoint: "/p/t/m", Name: "/t/m", Member: true, Clients: clients}
	if err := errors.Join(err, n.table.put(top), n.table.put(member), os.MkdirAll(n.where.marker(top), 0o700)); err != nil {
		t.Fatal(err)
	}
	passage, fsid := n.where.root()+"/t", passageFSID("/t")
	for client, admitted := range map[string]bool{"192.0.2.1": true, "192.0.2.2": false} {
		options, found := n.optionsOf(client, passage), n.pathOf(client, `7 \x0200000000000000`+fsid)
		if strings.HasSuffix(options, fsid) != admitted || (found == passage) != admitted {
			t.Errorf("%s gets the options %q and the path %q", client, options, found)
		}
	}
	if top.Clients = clients; n.table.put(top) != nil || n.pathOf("192.0.2.1", `6 \x`+fsid) != passage {
		t.Error("a mount of the passage is stale once its client is let in there")
	}
}

// The kernel replaces its pipe at each start, and once more for a grace period. Without a reader
// there, each client waits for half a minute and reclaims nothing.
func TestKernelNFSPipeKeepsItsReader(t *testing.T) {
	if os.Getenv("TARN_VM") == "" {
		t.Skip("needs the kernel's NFS: make suite-kernel-exports")
	}
	r := &nfsdRig{t: t, dir: "/run/nfsd-pipe", grace: 10 * time.Second}
	r.must(os.MkdirAll(r.dir+"/a", 0o700))
	r.run()
	r.sh("mount -t tmpfs a a")
	for range 3 {
		r.allow("a", "127.0.0.1", tarnv1.Squash_SQUASH_ROOT, false)
		r.sh(`timeout 30 sh -c "until ls -l /proc/$PPID/fd | grep 'cld$'; do :; done"`)
		r.must(r.Remove(t.Context(), r.dir+"/a"))
	}
}

func FuzzNfsdAnswers(f *testing.F) {
	f.Add("nfsd 192.0.2.1\n")
	f.Add(`192.0.2.1 1 \x00000000`)
	n, _ := NewNfsd(NfsdConfig{Table: f.TempDir() + "/table"})
	f.Fuzz(func(t *testing.T, question string) {
		for _, cache := range []string{cacheClients, cacheHandles, cacheExports} {
			if answer := n.answer(cache, question, time.Now()); strings.Count(answer, "\n") != 1 || cache == cacheClients && !strings.HasSuffix(answer, " \n") {
				t.Errorf("a server without exports answers %q", answer)
			}
		}
		_, _ = clientRecords(t.TempDir()).answer([]byte(question), false)
	})
}
