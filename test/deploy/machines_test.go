package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// clone copies the disks of a server while that is off, and boots both.
func (v *server) clone(name string, number int) *server {
	v.sh("systemctl stop tarn-agent tarn-controlplane; sync")
	v.off()
	dir := v.t.TempDir()
	run(v.t.T, "cp", "-a", "--sparse=always", filepath.Join(v.dir, "upper"), dir)
	for _, d := range []string{"work", "root"} {
		if err := os.Mkdir(filepath.Join(dir, d), 0o755); err != nil {
			v.t.Fatal(err)
		}
	}
	v.on()
	v.until("tarn doctor")
	c := &server{machine: bootMachine(v.t.T, dir, underSystemd), site: v.site, name: name, address: fmt.Sprint("192.0.2.", number), storage: true}
	c.begin()
	return c
}

// clonedServer makes a third server from a clone of the one that serves the share.
func clonedServer(s *site, s1, s2 *server) {
	const named = "this machine is a clone of s1, which runs at 192.0.2.1:7400"
	s3 := s1.clone("s3", 3)
	s1.takesWrites(home)
	s2.types("tarn setup --invite")
	for _, command := range []string{"tarn doctor", "tarn setup --address 192.0.2.3", "tarn setup --pool tank --join " + s.token} {
		s3.refuses(command, named)
	}
	s1.servesThrough("a clone is given an address by hand, and becomes a server", home, func() {
		s3.sh("sed -i /^advertise/s/192.0.2.1/192.0.2.3/ /etc/tarn/controlplane.toml; systemctl restart tarn-controlplane")
		s3.until("journalctl -u tarn-controlplane _PID=$(systemctl show -P MainPID tarn-controlplane) | grep 'is a clone'")
		s3.refuses("tarn doctor", named)
		s.says(s3.types("tarn setup --leave", "--leave", "--leave --yes"), named, "tank/home stays at /tank/home, a read-only copy")
		s3.types("dpkg --purge tarn")
		s3.types("dpkg -i tarn_*.deb")
		s3.types("tarn setup --join TOKEN --pool tank --name s3")
	})
	s.says(s2.sh("tarn operator raft list"), "192.0.2.1:7400", "192.0.2.2:7400", "192.0.2.3:7400")
	s1.types("tarn replicate tank/home --to s3 --copy tank/home")
	s2.isBack()
	s3.isBack()
	s1.until("tarn check")
}

// clonedStorageHost clones a host that has only an agent.
func clonedStorageHost(s *site, s1, _ *server) {
	s3 := s.add("s3", 3, true)
	s.token = regexp.MustCompile(`tarn1\.\S+`).FindString(s1.sh("tarn setup --invite --storage-only"))
	s3.types("tarn setup --join TOKEN --pool tank")
	s1.sh("tarn replicate tank/home --to s3 --yes; tarn promote home --to s3")
	s4 := s3.clone("s4", 4)
	s3.takesWrites(home)
	s4.refuses("tarn doctor", "clone of s3")
	s4.refuses("tarn setup --address 192.0.2.4", "clone of s3")
	s3.servesThrough("a clone leaves", home, func() { s.says(s4.sh("tarn setup --leave --yes"), "the cluster is not told") })
	s1.sh("tarn promote home --to s1")
}

// directCable moves replication to a second network, which neither the client nor the witness is on.
func directCable(s *site, s1, s2 *server) {
	const command = "tarn setup --replication-address 198.51.100.1"
	const copies = "tarn replica resync home/s2 --wait && ss -Htn state established | grep '198.51.100.1]*:7410'"
	run(s.t.T, "nsenter", "--target", s1.holder, "--net", "ip", "link", "add", "eth1", "type", "veth", "peer", "name", "eth1", "netns", s2.holder)
	s1.refuses(command, "no address of this machine")
	for i, v := range []*server{s1, s2} {
		v.sh(fmt.Sprintf("ip address add 198.51.100.%d/24 dev eth1; ip link set eth1 up", i+1))
	}
	s1.servesThrough("replication moves to a cable", home, func() { s.says(s1.types(command), "clients mount from 192.0.2.1") })
	s2.sh("tarn setup --address 198.51.100.2") // the node answers at its former address, too
	s1.until(copies)
	s.says(s1.sh("tarn share show home"), "192.0.2.1:"+home)
	s.says(s1.sh("tarn promote home --to s2; tarn share show home; tarn operator raft list"), "192.0.2.2:"+home, "198.51.100.2:7400")
	s2.sh("tarn setup --address 192.0.2.2 --replication-address 198.51.100.2")

	s3 := s.add("s3", 3, false)
	s1.types("tarn setup --invite")
	s3.types("tarn setup --join TOKEN --witness")
	s.says(s1.until("tarn doctor"), "s3 does not reach 198.51.100.1:7410")
	s1.until("tarn check")
	s1.sh("tarn setup --replication-address 192.0.2.1; ! grep export_host /etc/tarn/agent.toml")
}

// behindNAT gives clients an address that only a NAT leads to the server, and takes the agent's leader away.
func behindNAT(s *site, s1, s2 *server) {
	s1.sh(`ip route add 203.0.113.1 dev eth0
		nft 'add table ip n; add chain ip n o { type nat hook output priority -100; }; add rule ip n o ip daddr 203.0.113.1 dnat to 192.0.2.1'
		tarn setup --client-address 203.0.113.1`)
	s2.off()
	s1.sh("systemctl restart tarn-agent")
	s1.until("ss -Htln | grep :7410")
	if out := s1.sh("tarn doctor 2>&1 || true"); strings.Contains(out, "clone") {
		s.t.Errorf("a server is its own clone: %s", out)
	}
	s2.on()
	s1.sh("tarn setup --client-address 192.0.2.1")
}
