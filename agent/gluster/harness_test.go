package gluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/agent/mirror"
	"tarn/internal/config"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
)

// isolated is set in the environment of tests that have a network and a /run of their own.
const isolated = "TARN_TEST_ISOLATED"

func TestMain(m *testing.M) {
	flag.Parse()
	if dir := os.Getenv(doomed); dir != "" {
		runUntilKilled(dir)
	}
	if os.Getenv(isolated) != "" || testing.Short() || os.Geteuid() != 0 || flag.Lookup("test.fuzz").Value.String() != "" {
		os.Exit(m.Run())
	}
	// NFS-Ganesha cannot parse an address to listen on while the host has only loopback addresses.
	const setup = `mount -t tmpfs tmpfs /run && ip link set lo up && ip link add lan type veth peer lan-peer &&
		ip link set lan up && ip link set lan-peer up && ip address add 192.0.2.1/24 dev lan && exec "$@"`
	runtime.LockOSThread()
	cmd := exec.Command("sh", append([]string{"-c", setup, "sh"}, os.Args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), isolated+"=1"), os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		os.Exit(m.Run())
	}
	_ = cmd.Wait()
	os.Exit(cmd.ProcessState.ExitCode())
}

func requireEngine(t *testing.T) {
	t.Helper()
	testenv.Root(t)
	if os.Getenv("TARN_VM") == "" {
		testenv.Programs(t, "nfs-cp", "nfs-cat")
	}
	testenv.Require(t, "GlusterFS", Check(t.Context()))
	if os.Getenv(isolated) == "" {
		testenv.Require(t, "a network namespace", errors.New("it cannot be created"))
	}
}

var began = time.Now()

func clock() time.Duration { return time.Since(began) }

// cluster is one share on hosts that are engines in this process. It plays the control plane.
type cluster struct {
	t     *testing.T
	ctx   context.Context
	want  *tarnv1.Assignment // the fields that all hosts have in common
	hosts []*host

	mu    sync.Mutex
	cuts  map[[2]*host]bool // from, to
	conns map[[2]*host][]net.Conn
	// noHealers are the hosts whose healers get no new connection to another host.
	noHealers []*host
	// tap sees the heads' calls to other hosts, and may change them.
	tap func(call)
}

type host struct {
	c               *cluster
	id, data, mount string
	ip              netip.Addr
	engine          *Engine
	stop            func()

	off         bool
	passesOn    bool // its brick gets the questions for the host
	established bool
	notOwner    bool // only the owner is told the root directory
	service     *tarnv1.Endpoint
	leaseEnd    time.Duration
	report      *tarnv1.ReplicaReport
}

func newCluster(t *testing.T, hosts int) *cluster {
	requireEngine(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	c := &cluster{t: t, ctx: ctx, cuts: map[[2]*host]bool{}, conns: map[[2]*host][]net.Conn{}, want: &tarnv1.Assignment{
		ShareId: uuid.NewString(), Mirror: &tarnv1.Mirror{},
		Exports: &tarnv1.Exports{Revision: 1, Squash: tarnv1.Squash_SQUASH_NONE, Rules: []*tarnv1.ExportRule{
			{AccessRuleId: "all", AccessTo: "0.0.0.0/0", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW},
		}},
	}}
	for i := range hosts {
		c.hosts = append(c.hosts, &host{c: c, id: uuid.NewString(), data: t.TempDir(), mount: t.TempDir(), ip: netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)})})
	}
	for _, h := range c.hosts {
		h.start()
	}
	t.Cleanup(func() {
		for _, h := range c.hosts {
			h.stop()
			if left, _ := os.ReadDir(runDir(h.data)); len(left) > 0 {
				t.Errorf("%s has left %v", h.ip, left)
			}
			if t.Failed() {
				out, _ := exec.Command("sh", "-c", `grep -E '\] [CEW] |CRIT|FATAL' "$0"/writable/*/*.log | grep -vE 'ulimit|64k|saved_frames|keytab' | tail -n 10 | cut -d/ -f7- | cut -c -400`, h.data).CombinedOutput()
				t.Logf("%s: %v\n%s", h.ip, h.report, out)
			}
		}
	})
	return c
}

var nextPort = func() func() uint16 {
	var mu sync.Mutex
	port := uint16(20490)
	return func() uint16 { mu.Lock(); defer mu.Unlock(); port += 10; return port }
}()

func (h *host) start() {
	first := nextPort()
	if h.engine != nil {
		first = h.engine.config.FirstPort
	}
	engine, err := New(Config{
		DataDir: h.data, ExportHost: h.ip.String(), Listen: h.ip, FirstPort: first, LastPort: first + 9, AnyPort: true, Clock: clock, Dial: h.dial,
		Interfaces: []config.Interface{{Name: "lan", Tags: []string{"lan"}}},
		Logger:     slog.New(slog.NewTextHandler(h.c.t.Output(), nil)).With("host", h.ip),
	})
	h.c.must(err)
	h.c.mu.Lock()
	h.engine, h.off = engine, false
	h.c.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = engine.Run(ctx) })
	h.stop = func() { cancel(); running.Wait() }
}

func (h *host) dial(ctx context.Context, _, to string, purpose mirror.Purpose) (net.Conn, error) {
	c := h.c
	c.mu.Lock()
	defer c.mu.Unlock()
	at := slices.IndexFunc(c.hosts, func(h *host) bool { return h.id == to })
	way := [2]*host{h, c.hosts[at]}
	if c.cuts[way] || h.off || way[1].off || purpose == mirror.ForHealer && slices.Contains(c.noHealers, h) {
		return nil, errors.New("cut")
	}
	if purpose == mirror.ForBacklog && way[1].passesOn {
		purpose = mirror.ForClients
	}
	conn, err := way[1].engine.Connect(ctx, way[1].mount, purpose)
	if err == nil {
		c.conns[way] = append(c.conns[way], conn)
	}
	if err == nil && c.tap != nil && purpose == mirror.ForClients {
		conn = tapped(conn, c.tap)
	}
	return conn, err
}

// cutFrom ends and refuses the connections from one host to the brick of another.
func (c *cluster) cutFrom(from, to *host) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sever(from, to)
}

func (c *cluster) sever(from, to *host) {
	c.cuts[[2]*host{from, to}] = true
	for _, conn := range c.conns[[2]*host{from, to}] {
		conn.Close()
	}
}

// cut parts a host from others at one moment. Between two cuts it could form a pair, and so make the third host outdated.
func (c *cluster) cut(h *host, others ...*host) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, other := range others {
		c.sever(h, other)
		c.sever(other, h)
	}
}

// kill ends all connections of some hosts at one moment, and then their processes.
func (c *cluster) kill(hosts ...*host) {
	c.mu.Lock()
	for _, h := range hosts {
		h.off = true
	}
	for way, conns := range c.conns {
		for _, conn := range conns {
			if way[0].off || way[1].off {
				conn.Close()
			}
		}
	}
	c.mu.Unlock()
	for _, h := range hosts {
		h.stop()
	}
}

func (c *cluster) mend() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.cuts)
}

func (c *cluster) refuseHealers(of ...*host) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noHealers = of
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (h *host) as(state tarnv1.SlotState) *tarnv1.MirrorSlot {
	return &tarnv1.MirrorSlot{ReplicaId: h.id, State: state}
}

// members returns the running hosts that have a slot.
func (c *cluster) members() []*host {
	return slices.DeleteFunc(slices.Clone(c.hosts), func(h *host) bool { at, _ := mirror.Slot(c.want.Mirror, h.id); return at < 0 || h.off })
}

// until passes the assignment to all members until a condition holds.
func (c *cluster) until(what string, condition func() bool) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, 4*time.Minute)
	defer cancel()
	for start := time.Now(); ; {
		for _, h := range c.members() {
			a := proto.CloneOf(c.want)
			a.ReplicaId, a.Established, a.Exports.Service, a.Exports.LeaseEnd = h.id, h.established, h.service, int64(h.leaseEnd)
			if h.notOwner {
				a.Root = nil
			}
			report, err := h.engine.Apply(ctx, h.mount, a)
			c.must(err)
			h.report, h.established = report, h.established || report.GetReady()
		}
		if condition() {
			c.t.Logf("%s: %s", what, time.Since(start).Round(time.Millisecond))
			return
		}
		if !pause(ctx, 50*time.Millisecond) {
			c.t.Fatalf("not seen: %s", what)
		}
	}
}

func (c *cluster) all(what string, condition func(*host) bool) {
	c.t.Helper()
	c.until(what, func() bool { return !slices.ContainsFunc(c.members(), func(h *host) bool { return !condition(h) }) })
}

// change makes a new revision of the mirror, and waits until it is in force.
func (c *cluster) change(quorum uint32, all ...*tarnv1.MirrorSlot) {
	c.t.Helper()
	for len(all) < slots {
		all = append(all, &tarnv1.MirrorSlot{})
	}
	c.want.Mirror = &tarnv1.Mirror{Slots: all, Quorum: quorum, Revision: c.want.Mirror.Revision + 1}
	c.all(fmt.Sprint("revision ", c.want.Mirror.Revision), func(h *host) bool { return h.report.Mirror.Revision == c.want.Mirror.Revision })
}

func (c *cluster) serving() {
	c.t.Helper()
	c.all("serving", func(h *host) bool { return h.report.Writable })
}

// healed waits until no host has a backlog, by a count that began after the call.
func (c *cluster) healed() {
	c.t.Helper()
	c.change(c.want.Mirror.Quorum, c.want.Mirror.Slots...)
	c.all("healed", func(h *host) bool { return len(h.report.Mirror.Backlogs) == 0 })
}

// three starts a share with three empty bricks.
func three(t *testing.T, prepare ...func(*cluster)) (c *cluster, a, b, z *host) {
	c = newCluster(t, 3)
	a, b, z = c.hosts[0], c.hosts[1], c.hosts[2]
	for _, change := range prepare {
		change(c)
	}
	c.change(2, a.as(complete), b.as(complete), z.as(complete))
	c.serving()
	c.connected()
	c.healed()
	return c, a, b, z
}

// connected waits until each head uses all bricks.
func (c *cluster) connected() {
	c.t.Helper()
	c.all("connected", func(h *host) bool {
		r := h.replica()
		return r.holds(func() bool {
			own := r.clients[partOwn]
			return own != nil && own.serving && r.usable(own.connected) == slots && own.eager
		})
	})
}

func (h *host) replica() *replica {
	h.engine.mu.Lock()
	defer h.engine.mu.Unlock()
	return h.engine.replicas[h.mount]
}

func (h *host) lags(other *host) bool {
	return slices.ContainsFunc(h.report.Mirror.Backlogs, func(b *tarnv1.Backlog) bool { return b.ReplicaId == other.id })
}

// pid returns the PID that a replica has recorded under a name, or 0.
func (h *host) pid(name string) int {
	text, _ := os.ReadFile(filepath.Join(runDir(h.data), h.id, name+".pid"))
	pid, _ := strconv.Atoi(string(text))
	return pid
}

func (h *host) signal(name string, signal syscall.Signal) {
	h.c.t.Helper()
	if h.pid(name) == 0 {
		h.c.t.Fatalf("%s has no process %s", h.ip, name)
	}
	h.c.must(syscall.Kill(h.pid(name), signal))
}

// port returns the port in the last of the reported export locations.
func (h *host) port() (port int) {
	_, err := fmt.Sscanf(h.report.Exports[len(h.report.Exports)-1].GetMountOptions(), "vers=4.1,port=%d", &port)
	h.c.must(err)
	return port
}

func (h *host) client() *nfsClient {
	client := &nfsClient{address: fmt.Sprintf("%s:%d", h.ip, h.port())}
	h.c.t.Cleanup(client.close)
	return client
}

func (h *host) url(name string) string {
	return fmt.Sprintf("nfs://%s/%s/%s?version=4&nfsport=%d", h.ip, h.c.want.ShareId, name, h.port())
}

// create makes a file through the host's own head, and returns its handle.
func (h *host) create(name, content string) string {
	h.c.t.Helper()
	file := filepath.Join(h.c.t.TempDir(), "file")
	h.c.must(os.WriteFile(file, []byte(content), 0o600))
	if out, err := exec.CommandContext(h.c.ctx, "nfs-cp", file, h.url(name)).CombinedOutput(); err != nil {
		h.c.t.Fatalf("nfs-cp: %v: %s", err, out)
	}
	return h.lookup(name)
}

func (h *host) lookup(name string) string {
	h.c.t.Helper()
	handle, err := h.client().lookup(h.c.ctx, h.c.want.ShareId+"/"+name)
	h.c.must(err)
	return handle
}

// reads checks the content of a file: first by its handle, since a lookup by name refreshes the head.
func (h *host) reads(name, handle, want string) {
	h.c.t.Helper()
	if got, err := h.client().read(h.c.ctx, handle); got != want || err != nil {
		h.c.t.Errorf("%s reads %q, %v by the handle of %s, want %q", h.ip, got, err, name, want)
	}
	if got, err := exec.CommandContext(h.c.ctx, "nfs-cat", h.url(name)).CombinedOutput(); string(got) != want || err != nil {
		h.c.t.Errorf("%s reads %q, %v in %s, want %q", h.ip, got, err, name, want)
	}
}

func (h *host) stores(name, want string) {
	h.c.t.Helper()
	if got, err := os.ReadFile(filepath.Join(h.mount, "brick", name)); string(got) != want || err != nil {
		h.c.t.Errorf("the brick of %s has %q, %v in %s, want %q", h.ip, got, err, name, want)
	}
}

// keepWriting appends to a file until stop is called, which returns the acknowledged content.
func (c *cluster) keepWriting(client *nfsClient, handle string) (stop func() string) {
	ctx, cancel := context.WithCancel(c.ctx)
	var content string
	var writing sync.WaitGroup
	writing.Go(func() {
		for more := true; more; more = pause(ctx, 100*time.Millisecond) {
			next := fmt.Sprint(len(content), " ")
			if err := client.write(c.ctx, handle, len(content), next); err != nil {
				c.t.Errorf("write: %v", err)
				return
			}
			content += next
		}
	})
	c.t.Cleanup(writing.Wait)
	return func() string { cancel(); writing.Wait(); return content }
}
