package agent

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/conf"
	"tarn/agent/rootcmd"
	tarnv1 "tarn/proto/tarn/v1"
)

// nfsMount mounts what the kernel's NFS server of this machine exports, as a client that
// believes nothing that it has not just been told. It is gone with the test.
func nfsMount(t *testing.T, path, version string) (at, said string, err error) {
	t.Helper()
	at = filepath.Join(t.TempDir(), "m")
	if err := os.Mkdir(at, 0o755); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "mount", "-t", "nfs", "-o", "vers="+version+",noac,lookupcache=none,soft,timeo=50,retrans=2", "127.0.0.1:"+path, at).CombinedOutput()
	if err == nil {
		t.Cleanup(func() {
			if out, err := exec.Command("umount", "-f", "-l", at).CombinedOutput(); err != nil {
				t.Errorf("umount: %v: %s", err, out)
			}
		})
	}
	return at, string(out), err
}

// An agent without any rights exports with the kernel's NFS server, through its helper: a
// client mounts and writes by a rule, is refused without, is put out when its rule goes, and
// reaches nothing when the agent was killed and its lease is over.
//
// It changes the machine's NFS server, and so runs in the virtual machine of test/vm.
func TestUnprivilegedAgentExportsByTheKernel(t *testing.T) {
	if os.Getenv("TARN_VM") == "" {
		t.Skip("changes the machine's NFS server: runs in the virtual machine of test/vm (make suite-kernel-agent)")
	}
	p, ca := newPlane(), newCA(t)
	p.lease = 30 * time.Second // a slow machine renews it in time
	h, _ := newZFSHost(t, p, ca)
	h.cfg.Lease.Duration = p.lease
	h.cfg.Export = conf.ExportConfig{Server: conf.ExportKernel, AnyPort: true}
	h.withHelper()
	share, replica := ids(t)
	revision := uint64(2)
	allow := func(client string) {
		revision++
		as := active(share, replica, 1)
		as.Pool = h.cfg.Pools[0].Name
		as.Exports.Revision, as.Exports.Squash = revision, tarnv1.Squash_SQUASH_NONE
		as.Exports.Rules = []*tarnv1.ExportRule{{AccessRuleId: "r", AccessTo: client, AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}}
		h.assign(as)
	}
	defer h.printLog()
	agent := h.spawn(p.serve(t, ca))
	can := func() map[string]string { return p.hosts[h.id].GetCapabilities() }
	p.until(t, func() bool { return can() != nil }, func() string { return "not registered" })
	if out, err := exec.Command("nfs-up", "4").CombinedOutput(); err != nil {
		t.Fatalf("nfs-up: %v: %s", err, out)
	}
	p.until(t, func() bool { return can()[serverFeature] == "true" && can()[openFilesFeature] == "true" },
		func() string { return fmt.Sprint("the host does not tell that its server was started: ", can()) })
	allow("127.0.0.1")
	exported := func(r *tarnv1.ReplicaReport) bool {
		return writable(r) && r.GetAppliedAccessRevision() == revision && len(r.GetRuleErrors()) == 0
	}
	path := p.await(t, replica, "exported", exported).GetMountpoint()
	at, said, err := nfsMount(t, path, "3,nolock")
	if err != nil {
		etab, _ := os.ReadFile("/var/lib/nfs/etab")
		t.Fatalf("%v: %s\n%s", err, said, etab)
	}
	eventually(t, "written over NFS", func() bool { return os.WriteFile(filepath.Join(at, "f"), []byte("over NFS"), 0o644) == nil })
	check(t, path, "f", "over NFS")

	allow("10.9.9.9")
	p.await(t, replica, "exported to somebody else", exported)
	if got, err := os.ReadFile(filepath.Join(at, "f")); err == nil {
		t.Errorf("what was mounted reads %q without a rule", got)
	}
	if _, _, err := nfsMount(t, path, "3,nolock"); err == nil {
		t.Error("mounted without a rule")
	}
	allow("127.0.0.1")
	p.await(t, replica, "exported again", exported)
	eventually(t, "read again", func() bool {
		got, err := os.ReadFile(filepath.Join(at, "f"))
		return err == nil && string(got) == "over NFS"
	})

	if err := agent.Process.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	eventually(t, "unmounted", func() bool { return !exists(filepath.Join(path, "f")) })
	if got, err := os.ReadFile(filepath.Join(at, "f")); err == nil {
		t.Errorf("read after the end of the lease: %q", got)
	}
	eventually(t, "in force no more", func() bool { // a server that is slow is told again
		permits, err := os.ReadDir("/run/tarn-exports")
		return err == nil && len(permits) == 0
	})
	if err := rootcmd.RemoveExports(t.Context(), h.cfg); err != nil { // as when the host leaves
		t.Error(err)
	}
	if etab, err := os.ReadFile("/var/lib/nfs/etab"); err != nil || strings.Contains(string(etab), path) {
		t.Errorf("the waiting export has stayed: %v\n%s", err, etab)
	}
}

// A client of the kernel's server that is served for somebody else than tarn keeps a share from
// moving: it is named before anything stops, to an agent without any rights, too.
func TestClientsOfOthersKeepAShareInUse(t *testing.T) {
	if os.Getenv("TARN_VM") == "" {
		t.Skip("changes the machine's NFS server: runs in the virtual machine of test/vm (make suite-kernel-agent)")
	}
	p, ca := newPlane(), newCA(t)
	p.lease = 5 * time.Minute // its end would take the client away
	h, _ := newZFSHost(t, p, ca)
	h.cfg.Lease.Duration = p.lease
	h.withHelper()
	share, replica := ids(t)
	as := active(share, replica, 1)
	as.Pool = h.cfg.Pools[0].Name
	h.assign(proto.CloneOf(as))
	defer h.printLog()
	h.spawn(p.serve(t, ca))
	path := p.await(t, replica, "writable", writable).GetMountpoint()
	put(t, path, "f", "data")
	by := func(script string) {
		if out, err := exec.Command("sh", "-c", script, "sh", path).CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", script, err, out)
		}
	}
	by("grep -qs [1-9] /proc/fs/nfsd/threads || nfs-up 4")
	by(`echo "$1 127.0.0.1(rw,insecure,no_root_squash,no_subtree_check,fsid=77)" >/etc/exports.d/other.exports; exportfs -ra`)
	t.Cleanup(func() { by("rm /etc/exports.d/other.exports; exportfs -ra") })
	at, said, err := nfsMount(t, path, "4.2")
	if err != nil {
		t.Fatalf("%v: %s", err, said)
	}
	f, err := os.Open(filepath.Join(at, "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	as.PreparingOpId, as.Established = "op", true
	h.assign(as)
	p.await(t, replica, "in use by a client", func(r *tarnv1.ReplicaReport) bool {
		return slices.Equal(r.GetInUse().GetBy(), []string{`the NFS client 127.0.0.1 ("/f")`})
	})
}
