package writable

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/BurntSushi/toml"
	"golang.org/x/sys/unix"

	"tarn/agent/netns"
	"tarn/cmd/tarn/cli"
	"tarn/cmd/tarn/dev"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	address   = "10.9.5.1" // the service address
	agentUser = 1000
	patience  = 2 * time.Minute
)

var hosts = []string{"agent1", "agent2", "agent3"}

// TestMain is also tarn, and the program that writes.
func TestMain(m *testing.M) {
	switch {
	case len(os.Args) > 2 && os.Args[1] == "write":
		write(os.Args[2])
	case len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-test."):
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		os.Exit(cli.Run(ctx, os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr))
	default:
		os.Exit(m.Run())
	}
}

// site is a cluster whose nodes have network namespaces on a bridge. Each agent runs as an ordinary user,
// beside a helper. The test is their NFS client. Nothing is cleaned up, since the machine ends with the test.
type site struct {
	*dev.Cluster
	t      *testing.T
	api    *client.Client
	binary string
	mounts map[string]string // of the share web, by host or address
}

func newSite(t *testing.T) *site {
	s := &site{t: t, mounts: map[string]string{}}
	var err error
	s.binary, err = os.Executable()
	s.must(err)
	s.Cluster, err = dev.Create("/tmp/site", s.binary, dev.Options{Servers: 1, Agents: 3, Zones: 3, Storage: "zfs", Writable: true, Network: "10.9.0", Pace: 3})
	s.must(err)
	s.sh("ip link add lan address 02:00:00:00:00:09 up type bridge; ip addr add 10.9.0.1/16 dev lan; nfs-up")
	for _, n := range s.Nodes() {
		s.must(namespace(n.Name).Make())
		s.sh("ip link add %s master lan up type veth peer name eth0 netns %s", n.Name, namespace(n.Name))
		s.sh("nsenter --net=%s sh -ec 'ip link set eth0 up; ip addr add %s/16 dev eth0'", namespace(n.Name), n.IP)
		s.configure(n)
	}
	s.Enter(func(n dev.Node, cmd *exec.Cmd) error {
		if cmd.Args[1] == string(dev.Agent) { // and not zpool
			cmd.SysProcAttr.Credential = &syscall.Credential{Uid: agentUser, Gid: agentUser}
			if err := s.startHelper(n.Name); err != nil {
				return err
			}
		}
		f, err := os.Open(string(namespace(n.Name)))
		return errors.Join(err, unix.Setns(int(f.Fd()), unix.CLONE_NEWNET), f.Close())
	})
	s.must(s.StartAll())
	follow := exec.CommandContext(t.Context(), "sh", "-c", "exec tail -q -n +1 -f /tmp/site/logs/*")
	follow.Stdout = os.Stdout
	s.must(follow.Start())
	s.must(s.Ready(t.Context()))
	s.api, err = s.Client()
	s.must(err)
	return s
}

func namespace(node string) netns.Namespace { return netns.Namespace("/run/netns/" + node) }

func configFile(node string) string { return "/tmp/site/config/" + node + ".toml" }

func (s *site) configure(n dev.Node) {
	cfg := map[string]any{}
	_, err := toml.DecodeFile(configFile(n.Name), &cfg)
	s.must(err)
	if delete(cfg, "gossip"); n.Kind == dev.Agent {
		cfg["interface"] = []map[string]any{{"name": "eth0", "tags": []string{"front"}}}
		cfg["export"] = map[string]any{"server": "kernel"}
		cfg["writable"] = map[string]any{"engine": "glusterfs"}
		cfg["helper"] = map[string]any{"socket": "/run/" + n.Name + ".sock", "user": fmt.Sprint(agentUser), "data_dir": "/tmp/" + n.Name}
		for _, pool := range cfg["pool"].([]map[string]any) {
			pool["mountpoint"] = fmt.Sprint("/srv/", pool["name"])
		}
		s.sh("cd /tmp/site; mkdir -p nodes/%[1]s; chmod 755 . config pki nodes; chmod 644 config/%[1]s.toml; chown -R %[2]d nodes/%[1]s pki/%[1]s", n.Name, agentUser)
		s.sh("cd $(mktemp -d); nsenter --net=%s sh -ec 'mount -t nfsd nfsd $PWD; cd $PWD; echo -3 >versions; echo tcp 2049 >portlist; echo 1 >threads'", namespace(n.Name))
	}
	text, err := toml.Marshal(cfg)
	s.must(errors.Join(err, os.WriteFile(configFile(n.Name), text, 0o600)))
}

func (s *site) startHelper(host string) error {
	const script = `rm -f /run/$1.sock; setsid nsenter --net=$2 $0 helper --config $3 >>/tmp/site/logs/$1-helper.log 2>&1 &
		until [ -S /run/$1.sock ]; do kill -0 $! || exit; sleep 0.2; done`
	if err := exec.Command("sh", "-c", script, s.binary, host, string(namespace(host)), configFile(host)).Run(); err != nil {
		return fmt.Errorf("the helper ended: %s", s.LogTail(host+"-helper", 10))
	}
	return nil
}

// processes returns the command lines that match a pattern, by PID.
func processes(pattern string) map[int]string {
	found, match := map[int]string{}, regexp.MustCompile(pattern)
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range all {
		if line, _ := os.ReadFile(file); match.Match(line) && !bytes.HasPrefix(line, []byte("tail")) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			found[pid] = strings.ReplaceAll(string(line), "\x00", " ")
		}
	}
	return found
}

// powerOff cuts a host's cable, kills all its processes, and exports its pools.
func (s *site) powerOff(host string) {
	s.sh("ip link set %s down", host)
	s.eventually(func() error {
		left := processes("/" + host + `\b`)
		for pid := range left {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
		return expect(len(left) == 0, "%s has %d processes", host, len(left))
	})
	n, _ := s.Node(host)
	s.sh("zpool export %s", strings.Join(n.Pools, " "))
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func expect(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// trace shows the progress of the emulated machine.
func trace(format string, args ...any) {
	fmt.Println(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// eventually waits until a condition returns nil.
func (s *site) eventually(cond func() error) {
	s.t.Helper()
	deadline, tick, last := time.Now().Add(patience), time.Tick(500*time.Millisecond), ""
	for err := cond(); err != nil; err = cond() {
		if err.Error() != last {
			last = err.Error()
			trace("waiting: %s", last)
		}
		if <-tick; time.Now().After(deadline) {
			s.t.Fatal(err)
		}
	}
}

func (s *site) sh(format string, args ...any) string {
	s.t.Helper()
	script := fmt.Sprintf(format, args...)
	trace("%s", script)
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	fmt.Print(string(out))
	s.must(expect(err == nil, "%s: %v", script, err))
	return strings.TrimSpace(string(out))
}

func (s *site) tarn(format string, args ...any) string {
	s.t.Helper()
	var out bytes.Buffer
	line := fmt.Sprintf(format, args...)
	trace("tarn %s", line)
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	code := cli.Run(ctx, strings.Fields(line+" --config "+s.ClientConfig()), nil, strings.NewReader(""), &out, os.Stdout)
	fmt.Print(out.String())
	s.must(expect(code == 0, "tarn %s ends with %d", line, code))
	return out.String()
}

// replicas returns those of a share, by host.
func (s *site) replicas(share string) map[string]*tarnv1.Replica {
	s.t.Helper()
	shares, err := s.api.Shares.ListShares(s.t.Context(), &tarnv1.ListSharesRequest{Name: share})
	s.must(err)
	all, err := s.api.Replicas.ListReplicas(s.t.Context(), &tarnv1.ListReplicasRequest{ShareId: shares.GetShares()[0].GetId()})
	s.must(err)
	found := map[string]*tarnv1.Replica{}
	for _, r := range all.GetReplicas() {
		if host, _, _ := strings.Cut(r.GetHost(), "@"); found[host] == nil || r.GetCreatedAt().AsTime().After(found[host].GetCreatedAt().AsTime()) {
			found[host] = r
		}
	}
	return found
}

// allActive waits until the share web has an active replica on each host.
func (s *site) allActive() {
	s.t.Helper()
	s.eventually(func() (err error) {
		all := s.replicas("web")
		for _, host := range hosts {
			r := all[host]
			err = errors.Join(err, expect(r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE, "%s is %v %v", host, r.GetReplicaState(), r.GetError()))
		}
		return err
	})
}

func dataset(r *tarnv1.Replica) string { return r.GetPool() + "/tarn/" + r.GetId() }

// mount runs the mount command that a command of tarn prints for a server, and returns the directory.
func (s *site) mount(command, server string) string {
	s.t.Helper()
	if n, err := s.Node(server); err == nil {
		server = n.IP
	}
	var found []string
	s.eventually(func() error {
		found = regexp.MustCompile(`(mount -t nfs .*` + server + `:\S+) /mnt`).FindStringSubmatch(s.tarn("%s", command))
		return expect(found != nil, "no mount command for %s", server)
	})
	dir, err := os.MkdirTemp("", "mnt")
	s.must(err)
	s.sh("%s %s; grep %[2]s /proc/mounts", found[1], dir)
	return dir
}

func (s *site) put(path, text string) {
	s.t.Helper()
	s.must(os.WriteFile(path, []byte(text), 0o644))
}

func (s *site) has(path, text string) {
	s.t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != text {
		s.t.Errorf("%s has %q, want %q: %v", path, got, text, err)
	}
}
