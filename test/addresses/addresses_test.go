package addresses

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"tarn/test/chaos/nfs"
)

const (
	address = "10.%.5.1"
	file    = address + "/web/f"
)

// served is a site with the share web, of which a file was written at its service address.
func served(t *testing.T, server string, edit ...func(map[string]any)) *site {
	t.Helper()
	t.Parallel()
	s := newSite(t, server, edit...)
	s.share("web", "--address-pool front -e tarn:rpo=10s")
	s.must(s.write("", file))
	return s
}

func TestAddressFollowsTheShare(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"embedded", "ganesha"} {
		t.Run(server, func(t *testing.T) {
			s := served(t, server)
			s.says("share show web", `Export locations +10.%.5.1:/web\n +10.%.0.\d+:/.*\nMount with +mount -t nfs .*10.%.5.1:/web /mnt`)
			for _, host := range []string{"agent2", "agent1"} {
				s.promote("web", host)
				s.must(s.heldBy(address, host))
				for _, client := range append(hosts, "") {
					s.must(s.read(client, file))
				}
			}
			s.says("replica show "+s.replica("web", "agent2").GetId(), `Export locations +10.%.0.\d+:/.*\nMount`)

			s.tarn("share set web --address 10.%.5.9")
			s.reads("", "10.%.5.9/web/f")
			s.must(s.heldBy(address))
			s.tarn("share set web --address none")
			s.says("share show web", `Export locations +10.%.0.\d+:/`)
			if left := append(s.endpoints("agent1"), s.endpoints("agent2")...); len(left) > 0 {
				t.Errorf("left: %v", left)
			}
			s.sh("agent1", "! ip link | grep tarn")
			s.tarn("address-pool delete front")
		})
	}
}

func TestAddressOutlastsOtherChanges(t *testing.T) {
	s := served(t, "embedded")
	s.tarn("share set web -e revert_to_snapshot_support=true -e create_share_from_snapshot_support=true -e snapshot_support=true")
	s.tarn("snapshot create web --name before --wait")
	s.must(s.write("", address+"/web/later"))
	s.tarn("share revert web before --yes --wait")
	s.reads("", file)
	if s.read("", address+"/web/later") == nil {
		t.Error("the address serves what was reverted")
	}

	s.tarn("share delete web --soft --wait")
	if s.read("", file) == nil {
		t.Error("a share that is deleted softly is served")
	}
	s.refuses("share create b --size 1 --type gold --address "+address, "is in use")
	s.tarn("share restore web")
	s.reads("", file)
}

func TestIPv6(t *testing.T) {
	t.Parallel()
	s := newSite(t, "embedded")
	s.tarn("address-pool create six --tag front --prefix fd%::/64 --range fd%::500-fd%::5ff")
	s.share("web", "--address FD%:0::500")
	s.says("share show web", `\[fd%::500\]:/web`)
	for _, host := range []string{"agent2", "agent1"} {
		s.promote("web", host)
		for _, client := range []string{"", host} {
			s.must(s.machines[client].Do(func() error { return s.writeWithin(3*time.Second, "[fd%::500]", "/web", host+client) }))
		}
	}
	s.machine("other", "fd%::501/64")
	s.tarn("share set web --address fd%::501")
	s.says("share show web", "the machine with MAC address .* answers for it")
	s.says("share show web", `export locations +10.%.0.21:`)
}

// BIRD runs on each host as docs/use/addresses.md has it, and the client is their router.
func TestRoutedAddressIsAnnouncedByBIRD(t *testing.T) {
	t.Parallel()
	s := newSite(t, "embedded")
	s.machine("router", "10.%.0.2/16")
	const bgp = "protocol bgp { local as %d; neighbor %s as %d; connect delay time 1; ipv4 { import %s; export %s; }; }\n"
	peers := "protocol kernel { ipv4 { export all; }; }\n"
	for _, h := range hosts {
		n, _ := s.Node(h)
		peers += fmt.Sprintf(bgp, 65000, n.IP, 65001, "all", "none")
		s.bird(h, `protocol direct { ipv4; interface "tarn*"; check link yes; }`+fmt.Sprintf(bgp, 65001, "10.%.0.2", 65000, "none", "all"))
	}
	s.bird("router", peers)
	s.tarn("address-pool create far --mode l3 --tag front --prefix 192.0.2.0/24")
	s.share("web", "")
	s.refuses("share set web --address-pool far", "sysctl -w net.ipv4.ip_forward=1")
	for _, h := range hosts {
		s.sh(h, "echo 1 >/proc/sys/net/ipv4/ip_forward")
	}
	s.says("share set web --address-pool far", "service address +192.0.2.1")
	s.eventually(func() error { return s.write("router", "192.0.2.1/web/f") })
	s.promote("web", "agent2")
	s.reads("router", "192.0.2.1/web/f")
	s.killAll("agent2")
	s.eventually(func() error { return s.try("router", "! ip route | grep 192.0.2.1") })
}

func (s *site) bird(machine, config string) {
	at := s.dir + "/bird-" + machine
	s.must(os.WriteFile(at, []byte("protocol device {}\n"+s.text(config)), 0o600))
	cmd := exec.CommandContext(s.t.Context(), "bird", "-f", "-c", at, "-s", at+".ctl")
	cmd.Stderr = os.Stderr
	s.must(s.machines[machine].Do(cmd.Start))
	s.t.Cleanup(func() { _ = cmd.Wait() })
}

func TestForcedFailoverTakesTheAddress(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*site){
		"agent killed":              func(s *site) { s.must(s.Kill(s.t.Context(), "agent1")) },
		"agent stopped":             func(s *site) { s.must(s.Signal("agent1", syscall.SIGSTOP)) },
		"agent and dead-man killed": func(s *site) { s.killAll("agent1") },
		"power cut":                 func(s *site) { s.powerOff("agent1") },
		"network cut":               func(s *site) { s.sh("", "ip link set agent1-% nomaster") },
	} {
		t.Run(name, func(t *testing.T) {
			s := served(t, "embedded")
			s.tarn("replica resync --wait " + s.replica("web", "agent2").GetId())
			began := time.Now()
			fault(s)
			s.force("web", "agent2")
			s.must(s.read("", file))
			t.Logf("served again after %.1f s; lease.wait is 5 s", time.Since(began).Seconds())
			s.must(s.heldBy(address, "agent2"))

			s.sh("", "ip link set agent1-% master br%")
			s.must(s.Start("agent1"))
			s.must(s.Signal("agent1", syscall.SIGCONT))
			s.inSync("web", "agent1")
			s.must(s.heldBy(address, "agent2"))
			s.promote("web", "agent1")
			s.must(s.read("", file))
		})
	}
}

// A client that sends nothing would never learn that its connection is gone.
func TestFormerClientsAreReset(t *testing.T) {
	s := served(t, "embedded")
	s.tarn("address-pool create six --tag front --prefix fd%::/64 --range fd%::500")
	s.share("six", "--address-pool six")
	for share, at := range map[string]string{"web": address, "six": "[fd%::500]"} {
		owner := 0
		s.eventually(func() error {
			conn, err := (&net.Dialer{KeepAlive: -1}).Dial("tcp", s.text(at)+":2049")
			s.must(err)
			defer conn.Close()
			waitFor := func(d time.Duration) error {
				_ = conn.SetDeadline(time.Now().Add(d))
				_, err := conn.Read(make([]byte, 1))
				return err
			}
			// The owner lists its connections every ten seconds, and two reports carry the list.
			if err := waitFor(14 * time.Second); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatalf("before the promotion: %v", err)
			}
			owner = 1 - owner
			s.promote(share, hosts[owner])
			if err := waitFor(5 * time.Second); !errors.Is(err, syscall.ECONNRESET) {
				return err
			}
			return nil
		})
	}
}

func TestNoAddressBeforeALease(t *testing.T) {
	s := served(t, "embedded")
	s.must(s.Kill(t.Context(), "control1"))
	s.powerOff("agent2") // these hosts keep their boot ids, so its pledge would renew the lease
	s.powerOff("agent1")
	s.must(s.Start("agent1"))
	s.eventually(func() error { return s.try("", "grep 'does not take the registration' "+s.LogFile("agent1")) })
	s.must(s.heldBy(address))
	s.must(s.Start("control1"))
	s.reads("", file)
}

func TestInterfaceIsDownOrRenamed(t *testing.T) {
	s := served(t, "embedded")
	s.sh("", "ip link add second% master br% up type veth peer name eth1 netns "+string(s.machines["agent1"]))
	s.sh("agent1", "ip link set eth1 up arp off")
	s.restartWith("agent1", map[string]any{"name": "eth1", "tags": []string{"front"}})
	for _, fault := range [][3]string{
		{"ip link set eth1 down", "interface eth1 is down: ip link set eth1 up", "ip link set eth1 up"},
		{"ip link set eth1 down; ip link set eth1 name lan up", "there is no interface eth1", "ip link set lan down; ip link set lan name eth1 up"},
	} {
		s.reads("", file)
		s.sh("agent1", fault[0])
		s.says("share show web", fault[1])
		s.says("host show agent1", fault[1])
		s.sh("agent1", fault[2])
		s.says("share show web", "Served +yes")
	}
	s.must(s.read("", file))
}

func (s *site) restartWith(host string, link map[string]any) {
	s.must(s.Terminate(s.t.Context(), host))
	s.configure(host, func(cfg map[string]any) { cfg["interface"] = []map[string]any{link} })
	s.must(s.Start(host))
}

func TestSomebodyElseHasTheAddress(t *testing.T) {
	s := served(t, "embedded")
	s.machine("other", "10.%.5.2/16")
	s.sh("other", "ip link set eth0 address 02:00:00:00:0b:ad")
	s.tarn("share create new --size 1 --type gold --address 10.%.5.2")
	s.says("share show new", "02:00:00:00:0b:ad answers for it")
	s.must(s.heldBy("10.%.5.2"))
	s.sh("other", "ip addr flush dev eth0; ip addr add "+address+"/16 dev eth0")
	s.says("share show new", `Status +available\nServed +yes`)

	s.says("share show web", "02:00:00:00:0b:ad answers for it")
	s.must(s.heldBy(address, "agent1"))
	s.sh("other", "ip addr flush dev eth0")
	s.says("share show web", "Served +yes")
}

func TestHostKeepsItsOwnAddress(t *testing.T) {
	t.Parallel()
	s := newSite(t, "embedded")
	s.tarn("share-network create flat")
	s.tarn("share-network subnet add flat --tag front --cidr 10.%.0.0/16 --range 10.%.0.20-10.%.0.21")
	s.tarn("share create web --size 1 --zone az1 --type tenants --share-network flat")
	s.says("share show web", "it is an address of this host")
	s.must(s.heldBy("10.%.0.21"))
}

func TestPoolIsEmpty(t *testing.T) {
	t.Parallel()
	s := newSite(t, "embedded")
	s.tarn("address-pool set front --range " + address)
	s.tarn("share-type create moving -e tarn:address_pool=front")
	s.tarn("share create a --size 1 --type moving --wait")
	s.says("address-pool list", "1 of 1")
	s.refuses("share create b --size 1 --type moving", "all 1 addresses of address pool front are in use")
	s.refuses("share create b --size 1 --type gold --address "+address, "is in use")
	s.tarn("share delete a --yes --wait")
	s.must(s.heldBy(address))
	s.refuses("address-pool delete front", "share type moving names the pool")
	s.tarn("share create b --size 1 --type moving --wait")
	s.says("share show b", address+":/b")
}

func TestNewOwnerLacksTheTag(t *testing.T) {
	s := served(t, "embedded")
	s.restartWith("agent2", map[string]any{"name": "eth0", "tags": []string{"back"}})
	s.says("host show agent2", "address_tags=back")
	const lacks = `no working \[\[interface\]\] with tag "front"`
	s.refuses("replica promote "+s.replica("web", "agent2").GetId(), lacks)
	s.refuses("share create b --size 1 --type gold --zone az2 --address-pool front", lacks)
	s.must(s.read("", file))

	// In an emergency the data come first.
	s.powerOff("agent1")
	s.tarn("replica promote --force --max-loss 1h --reason test " + s.replica("web", "agent2").GetId())
	s.says("share show web", `agent.toml has no \[\[interface\]\] with tag "front"`)
	s.tarn("share set web --address none")
	s.says("share show web", "Served +yes")
}

// An export without its address is what a death between the two leaves, coming and going.
func TestAgentDiesBetweenAddressAndExport(t *testing.T) {
	s := served(t, "ganesha")
	for _, cut := range []string{"addr flush dev uplink", "link set uplink down", "link del uplink"} {
		s.must(s.Kill(t.Context(), "agent1"))
		s.sh("", "nsenter --net="+s.endpoints("agent1")[0]+" ip "+cut)
		s.must(s.Start("agent1"))
		s.reads("", file)
	}
	s.promote("web", "agent2")
	s.must(s.heldBy(address, "agent2"))
}

func TestSwitchForgetsAnnouncements(t *testing.T) {
	s := served(t, "embedded")
	for range 5 { // more than the announcements that follow each other at first
		s.sh("", "ip neigh replace "+address+" lladdr 02:00:00:00:0b:ad dev br% nud stale")
		// Nothing is sent to the address, so the client does not ask by itself.
		s.eventually(func() error { return s.try("", "ip neigh show "+address+" | grep lladdr | grep -v 0b:ad") })
	}
}

// The switch answers probes from its table, which names the former owner.
func TestSwitchSuppressesARP(t *testing.T) {
	s := served(t, "embedded")
	s.reads("", file)
	s.sh("", "bridge link set dev agent1-% neigh_suppress on; ip neigh change "+address+" dev br% nud reachable")
	s.promote("web", "agent2")
	s.must(s.heldBy(address, "agent2"))
	s.reads("", file)
}

// The kernel deletes the host's route to a service address together with the host's own address.
func TestHostReachesItsAddressAfterIfdown(t *testing.T) {
	s := served(t, "embedded")
	host, _ := s.Node("agent1")
	s.reads("agent1", file)
	s.sh("agent1", "ip -4 addr flush dev eth0; ip addr add "+host.IP+"/16 dev eth0")
	s.eventually(func() error { return s.try("agent1", "ip route get "+address+" | grep 'dev tarn'") })
	s.reads("agent1", file)
}

func TestPoolIsChangedWhileInUse(t *testing.T) {
	s := served(t, "embedded")
	s.refuses("address-pool set front --range 10.%.6.1-10.%.6.9", "which the pool must keep")
	s.refuses("address-pool set front --zone az1", `not reachable in zone "az2"`)
	s.refuses("address-pool set front --tag back", `with tag "back"`)
	s.refuses("address-pool set front --mode l3", "forwards packets")
	s.refuses("address-pool delete front", "has an address of the pool")
	connected, err := nfs.Mount(t.Context(), s.text(address+":2049"), "/web")
	s.must(err)
	defer connected.Close()

	s.machine("router", "10.%.0.2/16", "198.51.100.1/32")
	s.sh("router", "ip route add "+address+" dev eth0 src 198.51.100.1")
	s.tarn("address-pool set front --gateway 10.%.0.2")
	s.reads("router", file)
	s.must(connected.Write(t.Context(), "g", []byte("the connection has lasted")))
}
