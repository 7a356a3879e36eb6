package addresses

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/BurntSushi/toml"
	"golang.org/x/sys/unix"

	"tarn/agent/endpoint"
	"tarn/agent/netns"
	"tarn/cmd/tarn/cli"
	"tarn/cmd/tarn/dev"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// site is a cluster of two hosts, agent1 in az1 and agent2 in az2, on a bridge. The test is a
// client there, at 10.N.0.1 and fdN::1. In commands and patterns "%" stands for N.
type site struct {
	*dev.Cluster
	t        testing.TB
	n        string
	api      *client.Client
	dir      string
	machines map[string]netns.Namespace // "" is the test's own
	version  int                        // of NFS, for libnfs
}

var (
	sites atomic.Int32
	hosts = []string{"agent1", "agent2"}
)

// newSite starts hosts with an NFS server of a kind. They have a type "gold" and a pool "front".
func newSite(t testing.TB, server string, edit ...func(agent map[string]any)) *site {
	t.Helper()
	o := dev.Options{Servers: 1, Agents: 2, Zones: 2, NFS3: true, Port: 7400}
	switch {
	case server == "kernel" && !inVM:
		t.Skip("needs the kernel's NFS and ZFS: make suite-kernel-addresses")
	case server == "kernel":
		o.Storage, o.Pace = "zfs", 3
	case os.Getenv(apartVariable) == "":
		t.Skip("needs root: make suite-addresses")
	case strings.Contains(t.Name(), "Many"):
		o.Pace = 3 // about the times of production
	}
	s := &site{t: t, n: fmt.Sprint(10 + sites.Add(1)), machines: map[string]netns.Namespace{}, version: map[string]int{"embedded": 3, "ganesha": 4}[server]}
	binary, err := os.Executable()
	s.must(err)
	s.dir, err = os.MkdirTemp("", "site")
	s.must(err)
	o.Network = s.text("10.%.0")
	s.Cluster, err = dev.Create(s.dir+"/c", binary, o)
	s.must(err)
	t.Cleanup(s.end)
	s.wire(server, edit)
	s.must(s.StartAll())
	s.must(s.Ready(t.Context()))
	s.api, err = s.Client()
	s.must(err)
	t.Cleanup(s.api.Close)
	const specs = " -e replication_type=readable -e tarn:rpo=2m -e tarn:squash=none -e tarn:fsid_on_loss=keep"
	s.tarn("share-type create gold" + specs)
	s.tarn("share-type create tenants --driver-handles-share-servers" + specs)
	s.tarn("address-pool create front --prefix 10.%.0.0/16 --range 10.%.5.1-10.%.9.1")
	return s
}

func (s *site) wire(server string, edit []func(map[string]any)) {
	s.sh("", "ip link add br% address 02:00:00:00:00:% up type bridge mcast_snooping 0; ip addr add 10.%.0.1/16 dev br%; ip addr add fd%::1/64 dev br% nodad")
	if server == "kernel" {
		s.sh("", "nfs-up")
	}
	for i, n := range s.Nodes() {
		s.machine(n.Name, n.IP+"/16", fmt.Sprintf("fd%%::2%d/64", i))
		s.configure(n.Name, func(cfg map[string]any) {
			if strings.Contains(s.t.Name(), "Pause") {
				useTimesOfSetup(n, cfg)
			}
			if delete(cfg, "gossip"); n.Kind != dev.Agent {
				return
			}
			cfg["interface"] = []map[string]any{{"name": "eth0", "tags": []string{"front"}, "share_networks": true}}
			cfg["export"].(map[string]any)["server"] = server
			if server == "kernel" {
				cfg["export"] = map[string]any{"server": server}
				s.sh(n.Name, "cd $(mktemp -d); mount -t nfsd nfsd $PWD; cd $PWD; echo -3 >versions; echo tcp 2049 >portlist; echo 1 >threads")
			}
			cfg["log"] = map[string]any{"level": "debug"} // with each action of a replica
			for _, f := range edit {
				f(cfg)
			}
		})
	}
	s.Enter(s.enter)
}

// enter prepares the start of a node's process.
func (s *site) enter(n dev.Node, cmd *exec.Cmd) error {
	if cmd.Args[1] == string(dev.Agent) { // and not zpool
		if err := s.startHelper(n.Name, cmd); err != nil {
			return err
		}
	}
	f, err := os.Open(string(s.machines[n.Name]))
	return errors.Join(err, unix.Setns(int(f.Fd()), unix.CLONE_NEWNET), f.Close())
}

func (s *site) configFile(node string) string { return filepath.Join(s.Dir(), "config", node+".toml") }

// machine connects one to the bridge, by its eth0 and the port NAME-N.
func (s *site) machine(name string, addresses ...string) {
	s.t.Helper()
	s.machines[name] = netns.Namespace(filepath.Join(s.dir, name))
	s.must(s.machines[name].Make())
	s.sh("", "ip link add "+name+"-% master br% up type veth peer name eth0 netns "+string(s.machines[name]))
	script := "ip link set eth0 up"
	for _, a := range addresses {
		script += "; ip addr add " + a + " dev eth0 nodad"
	}
	s.sh(name, script)
}

func (s *site) configure(node string, edit func(map[string]any)) {
	path, cfg := s.configFile(node), map[string]any{}
	_, err := toml.DecodeFile(path, &cfg)
	s.must(err)
	edit(cfg)
	text, err := toml.Marshal(cfg)
	s.must(errors.Join(err, os.WriteFile(path, text, 0o600)))
}

func (s *site) end() {
	for _, n := range s.Nodes() {
		if s.t.Failed() {
			s.t.Logf("--- %s\n%s", n.Name, s.LogTail(n.Name, 8))
		}
	}
	s.must(s.TerminateAll(context.Background()))
	if !inVM { // which ends anyway
		for _, m := range s.machines {
			s.must(m.Destroy())
		}
		s.must(errors.Join(s.Remove(), os.RemoveAll(s.dir)))
	}
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) text(t string) string { return strings.ReplaceAll(t, "%", s.n) }

// eventually waits until a condition returns nil.
func (s *site) eventually(cond func() error) {
	s.t.Helper()
	deadline, tick := time.Now().Add(s.Paced(30*time.Second)), time.Tick(s.Paced(50*time.Millisecond))
	for err := cond(); err != nil; err = cond() {
		if <-tick; time.Now().After(deadline) {
			s.t.Fatal(err)
		}
	}
}

// try runs a script on a machine.
func (s *site) try(machine, script string) error {
	return s.machines[machine].Do(func() error {
		if out, err := exec.Command("sh", "-ec", s.text(script)).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", s.text(script), err, out)
		}
		return nil
	})
}

func (s *site) sh(machine, script string) {
	s.t.Helper()
	s.trace(script)
	s.must(s.try(machine, script))
}

// trace shows the progress of an emulated machine.
func (s *site) trace(line string) {
	if inVM {
		fmt.Printf("%s %.100s\n", time.Now().Format(time.TimeOnly), s.text(line))
	}
}

func (s *site) run(line string) (string, int) {
	var out, errs bytes.Buffer
	ctx, cancel := context.WithTimeout(s.t.Context(), s.Paced(30*time.Second)+time.Duration(*many)*time.Second/2)
	defer cancel()
	code := cli.Run(ctx, strings.Fields(s.text(line)+" --config "+s.ClientConfig()), nil, strings.NewReader(""), &out, &errs)
	return out.String() + errs.String(), code
}

func (s *site) tarn(line string) string {
	s.t.Helper()
	s.trace("tarn " + line)
	out, code := s.run(line)
	if code != 0 {
		s.t.Fatalf("tarn %s: %s", line, out)
	}
	return strings.TrimSpace(out)
}

func (s *site) refuses(line, pattern string) {
	s.t.Helper()
	if out, code := s.run(line); code == 0 || !regexp.MustCompile("(?i)"+s.text(pattern)).MatchString(out) {
		s.t.Errorf("tarn %s ends with %d, want a refusal with %q: %s", line, code, pattern, out)
	}
}

// says waits until a command prints something.
func (s *site) says(line, pattern string) {
	s.t.Helper()
	s.eventually(func() error {
		if out, _ := s.run(line); !regexp.MustCompile("(?i)" + s.text(pattern)).MatchString(out) {
			return fmt.Errorf("tarn %s lacks %q: %s", line, pattern, out)
		}
		return nil
	})
}

// share makes one on agent1, open to all, with a replica on agent2.
func (s *site) share(name, flags string) {
	s.t.Helper()
	if !strings.Contains(flags, "--type") {
		flags += " --type gold"
	}
	s.tarn("share create " + name + " --size 1 --zone az1 --wait " + flags)
	s.tarn("access allow " + name + " ::/0")
	s.tarn("access allow " + name + " 0.0.0.0/0 --wait")
	s.tarn("replica create " + name + " --zone az2 --wait")
}

func (s *site) shareID(name string) string {
	found, err := s.api.Shares.ListShares(s.t.Context(), &tarnv1.ListSharesRequest{Name: name})
	s.must(err)
	return found.GetShares()[0].GetId()
}

func (s *site) replica(share, host string) (found *tarnv1.Replica) {
	s.t.Helper()
	all, err := s.api.Replicas.ListReplicas(s.t.Context(), &tarnv1.ListReplicasRequest{ShareId: s.shareID(share)})
	s.must(err)
	for _, r := range all.GetReplicas() {
		if strings.HasPrefix(r.GetHost(), host+"@") {
			found = r
		}
	}
	return found
}

func (s *site) promote(share, host string) {
	s.t.Helper()
	s.tarn("replica promote --wait " + s.inSync(share, host))
}

// inSync waits until a replica is, and returns its id.
func (s *site) inSync(share, host string) (id string) {
	s.t.Helper()
	s.eventually(func() error {
		r := s.replica(share, host)
		if id = r.GetId(); r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
			return fmt.Errorf("not in sync: %v", r)
		}
		return nil
	})
	return id
}

func (s *site) force(share, host string) {
	s.t.Helper()
	s.tarn("replica promote --force --max-loss 1h --reason test --wait " + s.replica(share, host).GetId())
}

// write and read use libnfs, with the standard ports and the port mapper.
func (s *site) write(machine, file string) error {
	return s.try(machine, fmt.Sprintf("timeout 5 nfs-cp /etc/passwd 'nfs://%s?version=%d'", file, s.version))
}

func (s *site) read(machine, file string) error {
	return s.try(machine, fmt.Sprintf("timeout 5 nfs-cat 'nfs://%s?version=%d' | cmp - /etc/passwd", file, s.version))
}

func (s *site) reads(machine, file string) {
	s.t.Helper()
	s.eventually(func() error { return s.read(machine, file) })
}

func (s *site) dataDir(host string) string { return filepath.Join(s.Dir(), "nodes", host) }

func (s *site) endpoints(host string) []string {
	all, _ := filepath.Glob(endpoint.DirOf(s.dataDir(host)) + "/*/*/net")
	return all
}

// heldBy returns an error unless the kernels of just these hosts would answer for an address.
func (s *site) heldBy(address string, want ...string) error {
	var got []string
	for _, h := range hosts {
		for _, e := range s.endpoints(h) {
			if s.try("", "nsenter --net="+e+" ip addr show up | grep -F ' "+address+"/'") == nil {
				got = append(got, h)
			}
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		return fmt.Errorf("%s is on %v, want %v", address, got, want)
	}
	return nil
}

// killAll ends a host's agent together with its dead-man.
func (s *site) killAll(host string) {
	if err := s.Kill(s.t.Context(), host); !errors.Is(err, os.ErrProcessDone) {
		s.must(err)
	}
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range all {
		if line, _ := os.ReadFile(file); bytes.Contains(line, []byte(s.dataDir(host))) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
	}
}

// powerOff leaves of a host what is on its disks.
func (s *site) powerOff(host string) {
	s.killAll(host)
	for _, e := range s.endpoints(host) {
		s.must(netns.Namespace(e).Destroy())
	}
	s.must(os.RemoveAll(endpoint.DirOf(s.dataDir(host))))
}
