package deploy

import (
	"strings"
	"testing"
	"time"

	"tarn/internal/testenv"
)

// home is where clients find the share home on each server.
const home = "/tank/home"

// TestInstall runs every command of guidePages on machines that boot systemd, with the
// package, zfs-fuse, NFS-Ganesha and libnfs.
func TestInstall(t *testing.T) {
	inSuite(t, "install")
	testenv.Programs(t, "zfs-fuse", "zpool", "ganesha.nfsd", "nfs-cp", "psql", "smbd", "smbclient", "syncoid", "sanoid")
	g, deb := readGuide(t), debs(t, "1.0")[0]
	stories := map[string]func(s *site, s1, s2 *server){"deaths": deaths, "wrong words": wrongWords, "witness": witness, "second day": secondDay, "address": oneAddress, "ways out": waysOut, "in place": inPlace, "programs": programs, "trees": trees, "small trees": smallTrees,
		"history": keptHistory, "leaving": leaving, "lost zone": lostZone, "maintenance": maintenance,
		"cut promotion": cutPromotion, "destroyed member": destroyedMember, "new network": newNetwork, "new system": newSystem, "full system disk": fullSystemDisk, "copies of others": copiesOfOthers,
		"clone": clonedServer, "clone without a node": clonedStorageHost, "cable": directCable, "NAT": behindNAT, "local accounts": localAccounts,
		"open copy": takeoverByAnOpenCopy}
	fresh := map[string]func(*site){"offsite": offsite, "from syncoid": fromSyncoid, "new disks": newDisks, "second pool": secondPool, "seeded disk": seededDisk, "pulled copy": pulledCopy, "readme": readme, "backup": backupOfAPool, "disk alone": diskAlone, "rotten disk": rottenDisk,
		"drained tree": drainedTree, "new backup server": newBackupServer, "two backups": twoBackups, "comparisons": comparisons,
		"gossip": gossipRing, "gossip with a closed port": closedGossipPort, "gossip later": laterRing}
	told := make(chan bool, len(stories)+len(fresh))
	t.Cleanup(func() {
		for command, ran := range g.ran {
			if !ran && len(told) == cap(told) {
				t.Errorf("nothing runs %q of %v", command, guidePages)
			}
		}
	})
	for name, story := range fresh {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			story(newSite(t, g, deb))
			told <- true
		})
	}
	for name, story := range stories {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, g, deb)
			s1, s2 := s.twoServers()
			story(s, s1, s2)
			told <- true
		})
	}
}

// twoServers goes from a dataset with a copy that a script has made to a share that a client writes.
func (s *site) twoServers() (s1, s2 *server) {
	s1, s2 = s.add("s1", 1, true), s.add("s2", 2, true)
	s1.sh("zfs create tank/home; chmod 777 /tank/home; echo old >/tank/home/old; zfs snapshot tank/home@cron")
	receive := s2.command(s.t.Context(), "zfs", "receive", "tank/backup")
	receive.Stdin = strings.NewReader(s1.sh("zfs send tank/home@cron"))
	if out, err := receive.CombinedOutput(); err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
	s1.refuses("tarn status", "tarn setup --pool")
	s1.refuses("tarn setup --pool tnak", "zpool import tnak")
	s1.refuses("tarn setup --pool tank --writable --dry-run", "zfs-fuse has no extended attributes")
	s.says(s1.sh("tarn setup --pool tank --dry-run; test -z \"$(find /etc/tarn /var/lib/tarn -mindepth 1)\""), "would write /etc/tarn/agent.toml")
	s.says(s1.types("tarn setup --pool tank"), "only to the journal")
	s2.refuses("tarn setup --pool tank --join "+s.token[:len(s.token)-1], "not a whole token")
	s2.refuses("tarn setup --pool tank --name s1 --join "+s.token, "has a host s1 already")
	s2.types("tarn setup --join TOKEN --pool tank")
	s.says(s1.types("tarn replicate tank/home --to s2 --allow 192.0.2.0/24"), "tank/backup on s2 becomes its copy", "no quota")
	s1.sh(`test -z "$(zfs get -rHp -o value quota,refquota tank/home | grep '[1-9]')"; zfs list -t snapshot | grep @cron`)
	s1.sh("tarn share delete tank/home --soft --wait; tarn share restore tank/home --wait")
	s.client.sh(s1.writeTo(home))
	s.says(s1.types("tarn list"), "tank/home")
	s.says(s1.types("tarn share show home"), "192.0.2.1:"+home)
	s.says(s2.types("tarn status"), "tarn takeover --s1-is-off", "tarn takeover --s2-is-off")
	return s1, s2
}

// deaths switches each of two servers off.
func deaths(s *site, s1, s2 *server) {
	s2.refuses("tarn takeover --s1-is-off", "s1 is not off")
	s1.servesThrough("no witness, the copy's server dies, then the owner's daemons are killed", home, func() {
		s2.off()
		s1.until("tarn status 2>&1 | grep 'tarn takeover --s2-is-off' | grep 'does not answer'")
		s1.sh("systemctl kill --kill-who=main -s KILL tarn-agent tarn-controlplane")
	})
	s1.off()
	s1.on()
	s1.until("journalctl -u tarn-controlplane | grep 'tarn takeover --s2-is-off'")
	s1.takesNoWrites(home)
	s1.until("test -d /tank/home && ! ls /tank/home") // a mirroring job must not find it empty
	s1.refuses("tarn takeover --s3-is-off", "--s2-is-off")
	s1.types("tarn takeover --s2-is-off")
	s1.takesWrites(home)
	s2.on()
	s2.isBack()

	// The last write reaches no copy.
	s1.cable("down")
	s1.sh("echo last >/tank/home/last; zfs snapshot tank@last") // zfs-fuse forgets what was only synced
	s1.off()
	s2.takesNoWrites(home)
	s.says(s2.types("tarn takeover --s1-is-off"), "what was written after")
	s.client.sh(s2.writeTo(home))
	s2.sh("grep old /tank/home/old; echo new >/tank/home/new; zfs list -H -o mountpoint tank/backup | grep -x /tank/home")
	s1.on()
	s1.isBack()
	s1.takesNoWrites(home)
	s1.types("tarn promote home --to s1")
	s1.until("grep new /tank/home/new && tarn status | grep '1 divergent copy may have writes'")
	s1.sh("d=$(zfs list -H -o name | grep divergent/); zfs mount $d; grep last $(zfs get -H -o value mountpoint $d)/last")
	lists := "$(tarn replica divergent show $(tarn -q replica divergent list) | grep -o 'find .*')"
	s1.sh(`eval "` + lists + `" >/tmp/lost; grep /last$ /tmp/lost; ! grep /old$ /tmp/lost && zfs unmount $(zfs list -H -o name | grep divergent/)`)

	// The owner is installed anew, from what was kept elsewhere.
	s1.sh("tarn operator snapshot save /root/backup; cp -r /var/lib/tarn/pki /root/pki; dpkg --purge tarn")
	s2.types("systemctl stop tarn-controlplane")
	s1.types("dpkg -i tarn_*.deb")
	s1.types("tarn setup --pool tank")
	s1.refuses("tarn restore /root/backup", "--ca")
	s1.types("tarn restore FILE", "FILE", "/root/backup --ca /root/pki")
	s2.types("tarn setup --rejoin TOKEN")
	s1.takesWrites(home)
}

// wrongWords takes over from a server that is only cut off, and then from each server in turn.
func wrongWords(s *site, s1, s2 *server) {
	s1.cable("down")
	s2.types("tarn takeover --s1-is-off")
	s1.sh("echo alone >/tank/home/alone")
	s1.cable("up")
	s1.isBack()
	s1.takesNoWrites(home)
	s1.until("tarn status | grep '1 divergent copy may have writes'")

	s2.off()
	s1.types("tarn takeover --s2-is-off")
	s1.sh("echo first >/tank/home/first; zfs snapshot tank@first")
	s1.off()
	s2.on()
	s2.until("tarn status 2>&1 | grep 'tarn takeover --s1-is-off'")
	s2.types("tarn takeover --s1-is-off")
	s2.cable("down")
	s1.on()
	s1.until("tarn status | grep 's2 may have taken over while this server was off'")
	s1.until("journalctl -u tarn-agent | grep 's2 may have taken over'")
	s1.takesNoWrites(home)
	s2.cable("up")
	s1.isBack()
	s2.takesWrites(home)
	s1.until("tarn status | grep '2 divergent copies may have writes'")
}

// witness adds the third vote, upgrades, and switches each machine off.
func witness(s *site, s1, s2 *server) {
	w := s.add("w", 3, false)
	s1.servesThrough("a witness joins, and the owner is upgraded", home, func() {
		s2.types("tarn setup --invite")
		w.types("tarn setup --join TOKEN --witness")
		w.types("tarn share set home --auto-failover 5m")
		s.says(w.types("tarn status"), "failover can be automatic")
		w.until("tarn share show home -o json >/tmp/share && ! grep -E 'ON_ISOLATION_(SERVE|ENDING)' /tmp/share")
		s1.upgrade()
	})
	s1.servesThrough("witness, the copy's server dies", home, s2.off)
	s2.on()
	s2.isBack()
	s1.servesThrough("witness, the witness dies", home, w.off)
	w.on()
	w.until("tarn doctor")
	s1.off()
	begun := time.Now()
	s2.takesWrites(home)
	s.t.Logf("FIGURE witness, the owner dies: the other server takes writes after %s", time.Since(begun).Round(time.Second))
	s.says(s2.sh("tarn message list -o json"), "by itself")
	s2.refuses("tarn host remove s1", "tarn host replace s1")
	s2.sh("tarn host remove s1 --yes")
}

// lostZone runs the commands of docs/operate/zones.md for a lost zone. Each server is a zone with its name.
func lostZone(s *site, s1, s2 *server) {
	w := s.add("w", 3, false)
	s2.types("tarn setup --invite")
	w.types("tarn setup --join TOKEN --witness")
	s1.off()
	s2.until("tarn zone list | grep '1 down'")
	s2.types("tarn zone failover az2 --yes --reason 'power cut'", "az2", "s1 --attest-host-is-down") // without automatic failover a share is served in isolation
	s2.takesWrites(home)
	s1.on()
	s1.isBack()
	s2.types("tarn zone failback az2 --yes", "az2", "s1")
	s1.takesWrites(home)
}

// oneAddress has the share served at a service address, by the helper within its unit.
func oneAddress(s *site, s1, s2 *server) {
	s1.refuses("tarn setup --interface eht0 --tag front", "there is no interface")
	for _, v := range []*server{s1, s2, s2} {
		v.types("tarn setup --interface eth0 --tag front")
	}
	// What the kernel's server needs, with the rights of a helper that has none for NFS-Ganesha.
	s1.sh(`{ cat /usr/lib/systemd/system/tarn-helper.service /etc/systemd/system/tarn-helper.service.d/endpoints.conf | grep -vE '^(Type|ExecStart|Restart|[A-Za-z]*Directory)='
		echo Type=oneshot; echo 'ExecStart=unshare --net --uts sh -ec "hostname x; ip link set lo up; chroot / true"'; } >/run/systemd/system/trial.service; systemctl start trial`)
	s1.types("tarn address-pool create front --prefix 192.0.2.0/24 --range 192.0.2.200-192.0.2.219")
	s1.types("tarn share set home --address-pool front")
	written := func() {
		s.t.Helper()
		s.client.eventually("the service address takes writes", "sh", "-c", (&server{address: "192.0.2.200"}).writeTo("/home"))
	}
	written()
	s1.upgrade()
	written()
	s1.off()
	s2.types("tarn takeover --s1-is-off")
	written()
	s1.on()
	s1.isBack()
	s1.types("tarn promote home --to s1")
	written()
	s2.sh("! ip link | grep tarn")

	s1.sh("tarn share set home -e tarn:on_isolation=stop")
	s1.until("tarn share show home -o json >/tmp/share && ! grep -E 'ON_ISOLATION_(SERVE|ENDING)' /tmp/share")
	s1.sh("systemctl kill --kill-who=main -s STOP tarn-agent")
	s1.until("journalctl -u tarn-deadman | grep 'dead-man fenced' && ! ip link show up | grep tarn")
}

func (v *server) upgrade() {
	const pids = "systemctl show -p MainPID --value tarn-agent tarn-controlplane tarn-helper"
	before := v.sh(pids)
	v.types("dpkg -i tarn_*.deb")
	for i, pid := range strings.Fields(v.sh(pids)) {
		if pid == strings.Fields(before)[i] {
			v.t.Errorf("process %s has outlived the upgrade", pid)
		}
	}
}

// secondDay does what the last section of the guide says.
func secondDay(s *site, s1, s2 *server) {
	s.says(s1.sh("tarn setup --pool tank"), "nothing is changed")
	s1.refuses("tarn setup --pool tank --name other", "--name other: this machine is set up with s1")
	s.says(s1.sh("tarn replicate tank/home --to s2 --allow 192.0.2.0/24"), "already")
	s1.servesThrough("no witness, the owner is upgraded", home, s1.upgrade)
	s2.certificateEnds(s1)
	s1.sh("tarn operator snapshot save /root/before-move")
	s2.sh("ip address flush dev eth0; ip address add 192.0.2.12/24 dev eth0")
	s2.address = "192.0.2.12"
	s2.types("tarn setup --address 192.0.2.21", "192.0.2.21", s2.address)
	s2.isBack()
	s.restore(s1, s2)
	for _, v := range []*server{s1, s2} {
		v.types("tarn pki renew")
		v.types("systemctl restart tarn-controlplane")
	}
	s2.isBack()
	s2.off()
	s1.types("tarn takeover --s2-is-off")
	s1.refuses("tarn setup --invite", "--lost s2")
	s1.types("tarn setup --invite --lost s2")
	s4 := s.add("s4", 4, true)
	s4.types("tarn setup --join TOKEN --pool tank")
	s1.types("tarn host replace s2 --to s4")
	s4.isBack()
	s.says(s1.types("tarn status"), "2 up, 0 down", "tarn takeover --s4-is-off")
	s1.sh("tarn replica delete home/s4 --wait; tarn share unmanage home --wait --timeout 1m; zfs list tank/home@cron; grep old /tank/home/old; touch /tank/home/mine")
}

func (v *server) certificateEnds(other *server) {
	v.sh("tarn pki issue agent --ca /var/lib/tarn/pki --dir /var/lib/tarn-agent/pki --ttl 1ms --id $(tarn -q host show s2); systemctl restart --no-block tarn-agent")
	v.until("journalctl -u tarn-agent | grep 'next: chown -R tarn-agent: /var/lib/tarn-agent'")
	v.refuses("tarn doctor", "tarn setup --invite --returning s2")
	other.types("tarn setup --invite --returning s2")
	other.refuses("tarn setup --rejoin "+v.site.token, "the token is for host s2")
	v.types("tarn setup --rejoin TOKEN")
	v.types("tarn doctor")
}

// restore goes back to a backup that lacks a share, and takes that one in again with its copy.
func (s *site) restore(s1, s2 *server) {
	const backup = "$(ls /var/lib/tarn/backups/*.backup | tail -1)"
	s1.sh(`tarn operator snapshot inspect "` + backup + `"`) // setup has saved one
	s1.sh("systemctl start tarn-backup.service; tarn share create late --size 1 --zone s2 --wait; tarn replica create late --wait; tarn replica promote late/s1 --wait")
	s1.until("cd /tank/tarn/$(tarn -q replica show late/s1) && echo late >f")
	late, copied := strings.TrimSpace(s1.sh("tarn -q replica show late/s1")), strings.TrimSpace(s1.sh("tarn -q replica show late/s2"))
	s1.refuses("tarn share manage tank/tarn/"+late+" --host s1 --dry-run", "where tarn keeps its own")
	s1.refuses("tarn restore /root/before-move", "systemctl stop tarn-controlplane")
	s1.refuses("tarn restore "+backup, "systemctl stop tarn-controlplane")
	s2.types("systemctl stop tarn-controlplane")
	s1.types("tarn restore FILE", "FILE", backup)
	s2.types("tarn setup --rejoin TOKEN")
	s1.takesWrites(home)
	s1.until("tarn host orphans list | grep " + late)
	s.says(s1.sh("tarn replicate tank/tarn/"+late+" --name late --to s2 --timeout 1m --copy tank/tarn/"+copied), "in_sync")
	s2.until("grep late /tank/tarn/$(tarn -q replica show late/s2)/f")
}
