package servers

import (
	"strings"
	"testing"

	"tarn/internal/testenv"
)

const twoServers = "start/two-servers.md"

// datasets makes a plain export, a dataset for a share, and a tree whose member has a key in a file. It is no
// passphrase, whose derivation takes an emulated server half a minute.
const datasets = `zfs create -o sharenfs=rw=@192.0.2.0/24 tank/plain; zfs create tank/home; zfs create tank/srv; ` + printKey + ` >/root/key
	zfs create -o encryption=on -o keyformat=hex -o keylocation=file:///root/key tank/srv/ann
	chmod 1777 /tank/plain /tank/home /tank/srv/ann`

const (
	printKey      = "printf '%064d\\n' 7"
	replicateHome = "tarn replicate tank/home --to s2 --allow 192.0.2.0/24"
	allowTree     = "tarn allow-dataset -r tank/srv /tank/srv"
	replicateTree = "tarn replicate -r tank/srv --to s2 --allow 192.0.2.0/24"
)

// giveAddresses gives both shares service addresses.
func (s *site) giveAddresses() {
	s.serviceAddresses()
	s.address("home", "192.0.2.200")
	s.address("srv", "192.0.2.201")
	s.until(client, "showmount -e 192.0.2.200 && showmount -e 192.0.2.201")
}

// writePlain uses the plain export with NFSv4.2, on a machine that has no mount of a share. Those of one client wait together.
const writePlain = "mount -t nfs -o vers=4.2 s1:/tank/plain /mnt; date >/mnt/from-s2; umount /mnt"

// longerGrace gives an emulated server the time to boot before its clients have to have reclaimed their locks.
const longerGrace = `printf '[nfsd]\ngrace-time=200\n' >/etc/nfs.conf.d/grace.conf`

func (s *site) writeAll() *writers { return s.write(plain, share, member, movingShare, movingMember) }

// setUp follows docs/start/two-servers.md for a share and a tree.
func (s *site) setUp() {
	s.together(s1.boots(), s2.boots(), client.boots("nopool"))
	s.together(s1.runs(install), s2.runs(install))
	s.pair(twoServers)
	s.sh(s1, datasets+"; "+longerGrace)
	s.types(s1, twoServers, replicateHome)
	s.sh(s2, allowTree)
	s.sh(s1, replicateTree)
	s.giveAddresses()
}

// TestUpgrade sets up the last release, and upgrades it under its clients, with a takeover between the two servers.
// A stop and another takeover follow.
func TestUpgrade(t *testing.T) {
	s := newSite(t, true)
	s.step("setup", func() {
		s.together(s1.boots(), s2.boots(), client.boots("nopool"))
		s.together(s1.runs("cd released; "+install), s2.runs("cd released; "+install))
		s.pair(twoServers)
		s.sh(s1, datasets)
	})
	s.step("shares", func() { // the last release gives up on its plans now and then
		s.until(s1, replicateHome)
		s.sh(s2, allowTree)
		s.until(s1, replicateTree)
		s.sh(s1, "tarn share set srv --property key=saved") // s2 gets the member's key later
		s.giveAddresses()
	})
	s.step("first upgrade", func() {
		w := s.writeAll()
		s.sh(s2, install)
		s.until(s1, "tarn check || "+onlyUpgradeDue)
		w.endWithLocks(s1)
	})
	s.step("takeover in the middle", s.takeoverFromLastRelease)
	s.step("second upgrade", func() {
		w := s.writeAll()
		s.sh(s1, install)
		s.until(s1, "test $(grep -l mountpoint=/run /etc/exports.d/tarn-* | wc -l) = 3 && tarn check")
		w.endWithLocks(s1)
	})
	s.step("stop", func() {
		w := s.writeAll()
		s.sh(s1, "systemctl stop tarn-agent tarn-helper tarn-deadman tarn-controlplane; ! systemctl is-failed tarn-agent && ! grep tank/[hs] /proc/mounts")
		w.goOn("plain-3")
		s.sh(s2, writePlain)
		w.wait("share*", "member*")
		s.sh(s1, "systemctl start tarn-controlplane tarn-agent")
		w.endWithLocksOf(s1, movingShare, movingMember)
	})
	s.step("takeover", s.takeoverAfterShutdown)
}

const unmountAll = "for dir in /mnt/*; do ! mountpoint -q $dir || umount -R $dir; done"

// onlyUpgradeDue holds if the only problem is the one that an upgraded leader has with an old node.
const onlyUpgradeDue = "tarn check | grep 'WARNING - the cluster stays at command version.* warning=1;'"

// takeoverFromLastRelease moves the writers of the service addresses to the upgraded s2. Then s1 returns with the last
// release, and gets the shares back.
func (s *site) takeoverFromLastRelease() {
	s.setHandlesOnLoss("keep") // the last release announces no clean stop, so the clients would get stale handles
	s.sh(client, unmountAll)
	s.sh(s2, printKey+" | zfs load-key tank/srv/ann")
	s.until(s2, "! tarn share show srv | grep 'has no key' && { tarn check || "+onlyUpgradeDue+"; }")
	w := s.write(movingShare, movingMember)
	s.do("halt", string(s1))
	s.until(s2, "tarn takeover --s1-is-off")
	w.goOn()
	s.do("on", string(s1))
	s.until(s1, "zfs get -H keystatus tank/srv/ann | grep -w available || zfs load-key tank/srv/ann </root/key")
	s.until(s2, "test $(tarn replica list | grep -c 'in_sync.* s1@') -ge 2")
	// After a boot the last release takes ZFS's bookkeeping for writes, so a loss can be stated. w.end proves that there is none.
	s.until(s2, onlyUpgradeDue+` || for share in home srv; do
		tarn share acknowledge-loss $share; tarn replica divergent purge $share --reason checked --yes; false; done`)
	s.until(s2, "tarn promote home --to s1")
	s.until(s2, "tarn promote srv --to s1")
	w.end(s1)
	s.sh(client, unmountAll)
	s.until(s2, "zfs unload-key tank/srv/ann")
	s.setHandlesOnLoss("break")
}

func (s *site) setHandlesOnLoss(rule string) {
	s.sh(s2, "for share in home srv; do tarn -q share set $share -e tarn:fsid_on_loss="+rule+"; done")
}

// TestClientsWait takes the clients through boots of their server, and then through the ends of its leases.
func TestClientsWait(t *testing.T) {
	s := newSite(t, false)
	s.step("setup", s.setUp)
	s.step("reboot", func() {
		w := s.writeAll()
		s.do("reboot", string(s1))
		w.endWithLocks(s1)
	})
	s.step("power cut", func() {
		w := s.writeAll()
		s.cutPower(s1)
		w.endWithLocks(s1)
	})
	s.step("late pool and key", s.latePoolAndKey)
	s.withWitness()
}

func (s *site) cutPower(m machine) {
	s.sh(m, "sync")
	s.do("off", string(m))
	s.do("on", string(m))
}

// latePoolAndKey boots without the pool. After its import a member waits for a key that is typed.
func (s *site) latePoolAndKey() {
	w := s.write(share, member, movingShare, movingMember)
	s.sh(s1, "zfs set keylocation=prompt tank/srv/ann; zpool set cachefile=none tank")
	s.cutPower(s1)
	s.until(s1, "tarn status | grep 'zpool import tank'")
	w.wait("share*", "member*")
	s.sh(s1, "zpool import tank")
	w.goOn("share-3", "share-address*") // the client has one NFSv4 state for the share and the member
	s.until(s1, "tarn status | grep 'zfs load-key tank/srv/ann'")
	w.wait("member*")
	s.sh(s1, "zfs load-key tank/srv/ann </root/key")
	s.until(s1, "mountpoint /tank/srv/ann") // test/encryption has the time limit: here each zfs command takes seconds
	w.endWithLocksOf(s1, movingShare)
	s.sh(s1, "zfs set keylocation=file:///root/key tank/srv/ann")
}

// takeoverAfterShutdown loses nothing. When the server is back, the clients of its own address get their error.
func (s *site) takeoverAfterShutdown() {
	for _, command := range []string{"tarn share show home", "tarn status", "tarn doctor"} {
		s.types(s1, twoServers, command)
	}
	s.says(s.sh(s1, "tarn share show srv"), "s2 has no key")
	s.sh(s2, printKey+" | zfs load-key tank/srv/ann")
	s.until(s1, "! tarn share show srv | grep 'has no key' && tarn check")
	s.sh(s1, "date +%s%N >/tank/home/last; cp /tank/home/last /root; sync")
	last := s.sh(s1, "cat /root/last")
	s.do("halt", string(s1))
	s.until(s2, "tarn takeover --s1-is-off")
	if got := s.until(s2, "cat /tank/home/last"); strings.TrimSpace(got) != last {
		testenv.Broken(s.t, "the last file has %q, and had %q", got, last)
	}
	s.do("on", string(s1))
	s.isStale("/mnt/share-3")
	s.until(s1, "tarn replica list --share home | grep 'in_sync.* s1@'")
	const moveBack = "tarn promote home --to s1"
	s.standsOn(twoServers, moveBack)
	s.until(s1, moveBack) // an emulated server may need more than a minute to stop, which cancels the promotion
}
