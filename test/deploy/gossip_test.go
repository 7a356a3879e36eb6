package deploy

import (
	"fmt"
	"strings"
	"time"
)

// ringHas waits until each daemon of a server sees that many living members.
func (v *server) ringHas(members int) {
	v.t.Helper()
	v.until(fmt.Sprintf(`for daemon in controlplane:7401 agent:7411; do
		test ! -e /etc/tarn/${daemon%%:*}.toml || curl -s localhost:${daemon#*:}/metrics | grep -x 'tarn_gossip_members{state="alive"} %d' || exit 1
	done`, members))
}

// addStorageHost lets a server without a control-plane node join.
func (s *site) addStorageHost(home *server, name string, number int, before, flags string) (*server, string) {
	s.t.Helper()
	v := s.add(name, number, true)
	token := strings.TrimSpace(home.sh("tarn setup --invite --storage-only --quiet"))
	return v, v.sh(before + "\ntarn setup --pool tank --join " + token + " " + flags + " 2>&1")
}

// gossipRing has the leases of a large cluster, one node, and a storage host that can find it only through the ring.
func gossipRing(s *site) {
	s1 := s.add("s1", 1, true)
	s1.sh("tarn setup --pool tank --lease-renew 5s")
	s2, _ := s.addStorageHost(s1, "s2", 2, "", "")
	s.says(s2.sh("cat /etc/tarn/agent.toml"), `renew = "5s"`)
	s1.ringHas(3)
	s2.ringHas(3)
	s.says(s2.sh("tarn doctor"), "runs on port 7412")

	s1.sh("tarn operator gossip rotate --wait")
	s2.off()
	begun := time.Now()
	s1.sh("timeout 30 sh -c 'until tarn status | grep -q \"s2 does not answer\"; do :; done'")
	s.t.Logf("FIGURE a dead host shows in the status after %s", time.Since(begun).Round(100*time.Millisecond))
	s.says(s1.sh("tarn operator gossip rotate --wait --timeout 2m"), "gets them when it is back")
	s2.on()
	s1.until("tarn operator gossip show | grep 's2 .* confirmed'")
	s2.ringHas(3)

	s1.sh("ip address del 192.0.2.1/24 dev eth0; ip address add 192.0.2.11/24 dev eth0; tarn setup --address 192.0.2.11")
	s2.until("ss -Htn state established | grep '192.0.2.11]*:7400'")
	s1.until("tarn host list | grep 's2 .* up'")

	s3, _ := s.addStorageHost(s1, "s3", 3, "", "--no-gossip")
	s3.sh("! ss -Hlnu | grep :7412")
	s1.until("tarn operator gossip show | grep 's3 .* takes no part'")
}

// closedGossipPort joins a host behind firewalls that know nothing of gossip.
func closedGossipPort(s *site) {
	const chain = "nft 'flush ruleset; add table inet wall; add chain inet wall in { type filter hook input priority 0; }; add rule inet wall in iif eth0 %s drop'"
	const open = "nft insert rule inet wall in meta l4proto '{ tcp, udp }' th dport '{ 7412 }' accept"
	const neverUnreachable = "for i in $(seq 60); do if tarn status | grep 'does not answer'; then exit 1; fi; sleep 0.2; done; tarn check"
	s1 := s.add("s1", 1, true)
	s1.sh("tarn setup --pool tank; zfs create tank/home")
	s2, said := s.addStorageHost(s1, "s2", 2, fmt.Sprintf(chain, "th dport 7412"), "")
	s.says(said, "192.0.2.2:7412 over TCP", "192.0.2.2:7412 over UDP", open)
	s1.sh("tarn replicate tank/home --to s2; " + neverUnreachable)

	s2.sh(open)
	s2.until("tarn doctor | grep 'runs on port 7412'")
	s1.ringHas(3)
	s2.sh(fmt.Sprintf(chain, "udp dport 7412"))
	s1.sh(neverUnreachable)
	s.says(s2.sh("tarn doctor"), "192.0.2.2:7412 over UDP", open)
	s2.sh(fmt.Sprintf(chain, "th dport 7412"))
	s1.sh(neverUnreachable)

	s2.sh("nft flush ruleset")
	s1.sh(fmt.Sprintf(chain, "th dport { 7402, 7412 }") + "; " + neverUnreachable)
	s.says(s2.sh("tarn doctor"), "does not reach 192.0.2.1:7402 of s1")
}

// laterRing adds a pair without gossip to a ring, and takes one server out again.
func laterRing(s *site) {
	s1, s2 := s.add("s1", 1, true), s.add("s2", 2, true)
	s1.sh("tarn setup --pool tank --no-gossip; zfs create tank/home; chmod 777 /tank/home")
	s2.sh("tarn setup --pool tank --join " + strings.TrimSpace(s1.sh("tarn setup --invite --quiet")) + "; ! ss -Hlnu | grep -E ':7402|:7412'")
	s1.sh("tarn replicate tank/home --to s2 --allow 192.0.2.0/24")
	s1.takesWrites(home)
	s1.refuses("tarn setup --pool tank --gossip", "`tarn setup --gossip` or")
	s1.servesThrough("a pair joins a ring", home, func() {
		for _, v := range []*server{s2, s1} {
			v.sh("tarn setup --gossip")
		}
	})
	s1.ringHas(4)
	s2.ringHas(4)
	s.says(s1.sh("tarn setup --gossip 2>&1"), "nothing is changed")
	s2.sh("tarn setup --no-gossip; ! grep gossip /etc/tarn/*.toml")
	s1.until("tarn check")
}
