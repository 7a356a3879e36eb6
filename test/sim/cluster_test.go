package sim

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"tarn/controlplane"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/zfs/memzfs"
)

// shape says where the nodes of a cluster run.
type shape string

const (
	oneServer  shape = "one server"
	twoServers shape = "two servers"
	// withWitness has two servers, and a third node on the machine n1.
	withWitness shape = "two and a witness"
	// threeNodes has its nodes on the machines n1 to n3, apart from the hosts.
	threeNodes shape = "three nodes"
)

// cluster describes the machines of a schedule. The hosts are s1, s2 and so on, and the off-site host is box.
type cluster struct {
	Shape   shape
	Hosts   int
	Offsite bool
	// ShortHold gives the off-site host a hold time of 90 s, and Disk gives s1 a second pool.
	ShortHold, Disk bool
	// OldNode names a machine whose node offers only the previous command version, until it is upgraded.
	OldNode string
	// LongLeases gives the cluster the lease times of `tarn setup`, which outlast the silence after which a host is down.
	LongLeases bool
	// ShortCertificates gives the hosts certificates of five minutes.
	ShortCertificates bool
	// FirstCopy is how long a full stream takes, and Latency is that of the network.
	FirstCopy, Latency time.Duration
}

func drawCluster(r *rand.Rand) cluster {
	c := cluster{Shape: pick(r, []shape{oneServer, twoServers, twoServers, twoServers, withWitness, withWitness, threeNodes, threeNodes, threeNodes, threeNodes}), Hosts: 2}
	switch c.Shape {
	case oneServer:
		c.Hosts = 1
	case threeNodes:
		c.Hosts = pick(r, []int{2, 2, 3, 3, 3, 4})
	}
	if c.Shape != oneServer && r.IntN(5) == 0 {
		c.OldNode = map[bool]string{true: "s1", false: "n1"}[c.Shape == twoServers]
	}
	c.Offsite, c.ShortCertificates = r.IntN(3) == 0, r.IntN(3) == 0
	c.ShortHold, c.Disk = c.Offsite && r.IntN(2) == 0, r.IntN(5) == 0
	c.LongLeases = r.IntN(3) == 0
	c.FirstCopy = pick(r, []time.Duration{0, 5 * time.Second, 20 * time.Second})
	c.Latency = pick(r, []time.Duration{0, 0, 0, 2 * time.Millisecond})
	return c
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

// hasThirdVote reports whether the control plane survives the loss of any host.
func (c cluster) hasThirdVote() bool { return c.Shape == withWitness || c.Shape == threeNodes }

func (c cluster) leaseTime() time.Duration {
	if c.LongLeases {
		return 20 * time.Second
	}
	return 10 * time.Second
}

func (c cluster) holdTime() time.Duration {
	if c.ShortHold {
		return 90 * time.Second
	}
	return 30 * 24 * time.Hour
}

// install makes the machines, with their certificates and pools. All are off.
func (w *world) install() {
	var err error
	w.ca, err = identity.NewCA("sim")
	w.must(err)
	for i := range w.cluster.Hosts {
		m := w.addMachine(fmt.Sprint("s", i+1))
		w.installAgent(m, identity.RoleAgent)
		if w.cluster.Shape != threeNodes {
			w.installNode(m)
		}
	}
	for i := range map[shape]int{withWitness: 1, threeNodes: 3}[w.cluster.Shape] {
		w.installNode(w.addMachine(fmt.Sprint("n", i+1)))
	}
	if w.cluster.Offsite {
		w.installAgent(w.addMachine("box"), identity.RoleOffsite)
	}
	w.installDesk()
}

func (w *world) addMachine(name string) *machine {
	m := &machine{name: name, ip: netip.AddrFrom4([4]byte{192, 0, 2, byte(len(w.machines) + 1)})}
	w.machines = append(w.machines, m)
	return m
}

func (w *world) installNode(m *machine) {
	m.node = &node{disk: w.newDisk(), old: m.name == w.cluster.OldNode}
	id, err := controlplane.NodeID(m.node.disk)
	w.must(err)
	m.node.id = id
	w.issue(m.node.disk, identity.Subject{Role: identity.RoleControl, ID: id})
	w.must(w.ca.Save(filepath.Join(m.node.disk, "pki")))
	w.nodes = append(w.nodes, m)
}

func (w *world) installAgent(m *machine, role identity.Role) {
	m.host = &host{disk: w.newDisk(), id: uuid.NewString(), offsite: role == identity.RoleOffsite}
	m.host.pool.Store(memzfs.New(uint64(len(w.machines)), w.poolsOf(m)...))
	subject := identity.Subject{Role: role, ID: m.host.id}
	if w.cluster.ShortCertificates && !m.host.offsite {
		subject.TTL = 5 * time.Minute
	}
	w.issue(m.host.disk, subject)
	w.hosts = append(w.hosts, m)
}

// installDesk makes the operator's machine, which reaches all others.
func (w *world) installDesk() {
	w.desk = &sockets{net: w.net, ip: netip.MustParseAddr("192.0.2.100")}
	w.net.change(func() { w.net.powered[w.desk.ip] = true })
	dir := filepath.Join(w.dir, "desk")
	w.issue(dir, identity.Subject{Role: identity.RoleOperator, ID: uuid.NewString(), TTL: 365 * 24 * time.Hour})
	var err error
	w.operator, err = identity.LoadMaterial(filepath.Join(dir, "pki"))
	w.must(err)
	w.api = w.clientOf(w.nodes...)
}

func (w *world) clientOf(nodes ...*machine) *client.Client {
	api, err := client.New(client.Config{
		Addresses: addressesOf(nodes), TLS: w.operator.ClientConfig(identity.RoleControl), Dial: w.desk.dial,
		Project: "default", Reason: "simulation", Attempt: 6 * time.Second,
	})
	w.must(err)
	return api
}

func (w *world) issue(disk string, s identity.Subject) {
	cert, key, err := w.ca.IssueKey(s)
	w.must(err)
	w.must(identity.SaveNode(filepath.Join(disk, "pki"), w.ca.CertPEM(), cert, key))
}

func (w *world) newDisk() string {
	dir, err := os.MkdirTemp(w.dir, "")
	w.must(err)
	return dir
}

func addressesOf(nodes []*machine) (all []string) {
	for _, m := range nodes {
		all = append(all, m.address(nodePort))
	}
	return all
}
