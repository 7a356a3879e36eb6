package deploy

import "fmt"

// newNetwork moves two servers to new addresses at once, and then three machines.
func newNetwork(s *site, s1, s2 *server) {
	const first, further = "tarn setup --address 192.0.2.21", "tarn setup --address 192.0.2.22 --node 192.0.2.21"
	s.renumber(21, s1, s2)
	s1.refuses("tarn doctor", first)
	s1.until("tarn status 2>&1 | grep -F '" + first + "'")
	s.says(s1.types(first, first, first+" 2>&1 || test $? = 5"), "--node 192.0.2.21")
	s2.types(further)
	s1.takesWrites(home)
	s2.isBack()

	s3 := s.add("s3", 3, false)
	s1.types("tarn setup --invite")
	s3.types("tarn setup --join TOKEN --witness")
	s.renumber(31, s1, s2, s3)
	s3.refuses("tarn setup --address 192.0.2.33", "--node 192.0.2.33")
	s2.sh("tarn setup --address 192.0.2.32 --node 192.0.2.33")
	s1.sh("tarn setup --address 192.0.2.31 --node 192.0.2.33")
	s1.takesWrites(home)
	s2.isBack()
	s3.until("tarn check")
	s3.sh("cd /var/lib/tarn/pki; mv ca.key away; (! tarn setup --dns-name tarn.example.org 2>/tmp/said); mv away ca.key; grep 'has no ca.key' /tmp/said")
	s3.sh("tarn setup --dns-name tarn.example.org")
	s3.until("openssl x509 -in /var/lib/tarn/pki/node.pem -noout -ext subjectAltName | grep tarn.example.org")
}

// renumber boots machines with consecutive new addresses.
func (s *site) renumber(from int, all ...*server) {
	for i, v := range all {
		v.off()
		v.address = fmt.Sprint("192.0.2.", from+i)
	}
	for _, v := range all {
		v.on()
	}
}

// newSystem gives the pool of s2 a new system twice: at its former address, and as another machine.
func newSystem(s *site, s1, s2 *server) {
	s1.sh("tarn promote home --to s2")
	guid := s2.sh("zfs get -Hp -o value guid tank/backup")
	for _, number := range []int{2, 4} {
		s1.sh("tarn replica resync home/s1 --wait")
		disk := s2.sh("systemctl stop tarn-agent tarn-controlplane; zpool export tank; tar -C /var -cS tank")
		s2.off()
		s1.until("tarn setup --invite --returning s2 2>&1 | grep 'then repeat this command'")
		s1.types("tarn takeover --s2-is-off")
		s.says(s1.types("tarn setup --invite --returning s2"), "--pool tank")
		s2 = s.add(fmt.Sprint("s", number), number, true)
		s2.until("zpool destroy tank") // zfs-fuse may call a pool busy just after its unmount
		s2.feed("tar -C /var -x", disk)
		s2.types("zpool import -f tank", "import", "import -d /var")
		s2.types("tarn setup --rejoin TOKEN --pool tank")
		s2.types("tarn host failback s2")
		s2.takesWrites(home)
		s.says(s2.sh("zfs get -Hp -o value guid tank/backup"), guid)
	}
}

// fullSystemDisk starts and changes a server whose system disk another program keeps full, and then out of inodes.
func fullSystemDisk(s *site, s1, _ *server) {
	const stop, start = "systemctl stop tarn-agent tarn-controlplane tarn-helper tarn-deadman; ", "systemctl start --no-block tarn-controlplane tarn-agent"
	s1.sh(stop + `mkdir /disk; mount -t tmpfs -o size=100M,nr_inodes=2000,mode=755 system /disk
		for d in /var/lib/tarn*; do cp -a $d /disk; mount --bind /disk/${d##*/} $d; done; ` + start)
	s1.takesWrites(home)
	s1.sh("cat /dev/zero >/disk/log || truncate -s -5M /disk/log")
	s1.until("tarn check | grep 'disk system, .* is nearly full'")
	for i, c := range []struct{ fill, said string }{{"cat /dev/zero >>/disk/log", "is full"}, {"while mktemp /disk/logXXXXXX; do :; done; sleep 1000", "is out of inodes"}} {
		s1.sh("rm /disk/log* || true; systemd-run -q -u filler -p StandardOutput=null sh -c 'while :; do " + c.fill + "; sleep 0.2; done'")
		s1.until("tarn check | grep '" + c.said + "'")
		s1.refuses("tarn doctor", c.said)
		s1.sh(fmt.Sprintf("tarn access allow home 198.51.100.%d --wait", i+1))
		s1.servesThrough("a restart on a disk that "+c.said, home, func() { s1.sh("systemctl restart tarn-agent") })
		s1.sh(stop + start)
		s1.takesWrites(home)
		s1.sh("systemctl stop filler; rm /disk/log*")
		s1.until("tarn check")
	}
}

// copiesOfOthers has a backup's copy that was mounted by hand, a gap below a share, and a name that is taken.
func copiesOfOthers(s *site, s1, s2 *server) {
	s1.sh("zfs create -p tank/all/srv/films; zfs create tank/all/vm; zfs create tank/other; echo x >/tank/all/srv/films/f")
	s1.sh("tarn replicate -r tank/all/srv --to s2 --into tank/srv --exclude tank/all/srv/films --yes")
	s.says(s1.sh("tarn replicate -r tank/all --to s2 --into tank/all --backup --yes 2>&1"), "not copied: tank/all/srv/films")
	s1.until("tarn group show all | grep 'films .* has no copy at all'")
	s2.sh("zfs set mountpoint=/mnt/vm tank/all/vm; zfs set readonly=off tank/all/vm; zfs mount tank/all/vm; echo stray >/mnt/vm/stray")
	s1.sh("echo two >/tank/all/vm/f; tarn replica resync all/s2 --wait")
	s1.until("tarn replica divergent list --all | grep vm")
	s1.sh("tarn replicate tank/other --to s2 --copy tank/backup --dry-run >/tmp/said 2>&1 || cat /tmp/said; grep 'share home' /tmp/said; grep -e --into /tmp/said; ! grep -e 'copy none' /tmp/said")
}
