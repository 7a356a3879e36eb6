package deploy

import (
	"strings"

	"tarn/internal/testenv"
)

// fromSyncoid follows docs/start/from-syncoid.md, and goes on with the tree's past and with leaving.
func fromSyncoid(s *site) {
	s1, s2 := s.add("s1", 1, true), s.add("s2", 2, true)
	s1.sh(`for d in "" /home /home/ann /web; do zfs create tank/srv$d; echo "good $d" >/tank/srv$d/file; done; zfs set quota=1G tank/srv/home; zfs snapshot -r tank/srv@autosnap_daily`)
	s2.sh("zfs create tank/backup")
	s.syncoid(s1, s2, "-r --no-sync-snap root@s1:tank/srv root@s2:tank/backup/srv")
	const born = "zfs get -Hp -o value createtxg tank/backup/srv/web"
	copied := s2.sh(born)

	s1.types("tarn setup --pool tank")
	s2.types("tarn setup --join TOKEN --pool tank")
	s2.types("tarn allow-dataset -r tank/backup/srv /tank/srv")
	s.says(s1.types("tarn replicate -r tank/srv --to s2 --into tank/backup/srv"), "its group gets 3 members", "tank/backup/srv on s2 becomes its copy")
	s.says(s2.sh(born), copied)
	s1.sh("tarn replica divergent list srv")
	s1.types("tarn replica divergent purge srv --reason 'only mounted' --wait", "--wait", "--wait --yes")
	s.says(s1.types("tarn check"), "TARN OK")

	s.treePast(s1, s2)
	s.swap(s1, s2)
	s.leaveTree(s1, s2)
}

const srvFiles = "cat file home/file home/ann/file web/file"

// treePast reads an earlier state of the tree on the copy's host, and takes a parent and then the tree back to it.
func (s *site) treePast(s1, s2 *server) {
	s1.sh(`printf '[Unit]\nBindsTo=tarn-share@srv.target\nAfter=tarn-share@srv.target\n[Service]\nWorkingDirectory=/tank/srv/home/ann\nExecStart=sleep infinity\n' >/etc/systemd/system/app.service
		systemctl add-wants tarn-share@srv.target app.service; systemctl start app`)
	good := s1.sh("cd /tank/srv; " + srvFiles)
	at := strings.TrimSpace(s1.sh("sleep 1; date -u +%FT%TZ; sleep 2"))
	s1.sh(`cd /tank/srv; for f in $(find . -name file); do echo bad >$f; done; tarn replica resync srv/s2 --wait`)

	s1.types("tarn share create old --from srv --at TIME --zone s2 --wait", "TIME", at)
	s.says(s2.until(`cd $(zfs list -H -o mountpoint -r tank/tarn-past | sed -n 2p) && `+srvFiles), good)
	s1.types("tarn share delete old --wait")
	s2.until("! zfs list tank/tarn-past")

	s1.types("tarn share revert srv/home --at TIME --wait", "TIME", at)
	s.says(s1.sh("cd /tank/srv; "+srvFiles), "bad\ngood /home\nbad\nbad")
	s1.until("systemctl is-active app")
	s1.types("tarn share revert srv --at TIME --wait", "TIME", at)
	s.says(s1.sh("cd /tank/srv; "+srvFiles), good)
	s1.until("systemctl is-active app && tarn group show srv >/tmp/group && test $(grep -c ' yes .*s2 in_sync' /tmp/group) = 4")
	s.says(s1.sh("zfs get -H -o value quota tank/srv/home"), "1G")
	s.says(s1.sh("at=$(date -u +%FT%TZ); sleep 1; echo bad >/tank/srv/web/file; tarn -q share revert srv/web --at $at --wait; cat /tank/srv/web/file"), "good /web")
	s.says(s1.until("tarn replica divergent list srv"), "tank/srv/home/ann", "revert")
}

// swap exchanges the names of two members, and looks at the files of their copies after a promotion.
func (s *site) swap(s1, s2 *server) {
	s1.sh("systemctl stop app; for d in blue green; do zfs create tank/srv/$d; echo $d >/tank/srv/$d/file; done")
	s1.until("tarn group show srv >/tmp/group && test $(grep -c ' yes .*s2 in_sync' /tmp/group) = 6")
	const born = "zfs get -Hp -o value createtxg tank/backup/srv/"
	blue := s2.sh(born + "blue")
	for _, names := range [][2]string{{"blue", "other"}, {"green", "blue"}, {"other", "green"}} {
		s1.until("zfs unmount tank/srv/" + names[0] + "; zfs rename tank/srv/" + names[0] + " tank/srv/" + names[1]) // zfs-fuse is busy for a moment after an unmount
	}
	s2.until("test $(" + born + "green) = " + blue)
	s1.until("tarn group promote srv --to s2 --wait")
	if got := s2.sh("cd /tank/srv; cat blue/file green/file"); got != "green\nblue\n" {
		testenv.Broken(s.t.T, "the copies of blue and green have %q", got)
	}
	s2.sh("tarn group promote srv --to s1 --wait")
}

// leaveTree leaves on the active server under a writer, and then on the other one.
func (s *site) leaveTree(s1, s2 *server) {
	s1.sh(`zfs create -o tarn:exclude=on tank/srv/web/cache; systemctl start app
		systemd-run --unit writer sh -c 'while :; do echo line >>/tank/srv/home/log || touch /root/failed; sleep 0.1; done'`)
	s.says(s1.types("tarn setup --leave"), "tank/srv/home stays at /tank/srv/home, writable", "app.service", "tarn's snapshots")
	s1.sh("test ! -e /root/failed; for d in home home/ann web/cache; do mountpoint /tank/srv/$d; touch /tank/srv/$d/mine; done")
	s2.types("tarn setup --leave")
	s2.sh("grep good $(zfs get -H -o value mountpoint tank/backup/srv/home/ann)/file; ! zfs get -rH -t filesystem -o value readonly tank/backup/srv | grep off")
}

// newDisks moves a tree's pool to new disks, and then gives that pool another name.
func newDisks(s *site) {
	s1, s2 := s.add("s1", 1, true), s.add("s2", 2, true)
	s1.sh(`truncate -s 3G /var/old /var/new; zpool create data /var/old; zpool create fresh /var/new
		for d in "" /a; do zfs create data/lib$d; echo one >/data/lib$d/file; done`)
	s1.types("tarn setup --pool tank")
	s2.types("tarn setup --join TOKEN --pool tank")
	s1.sh("tarn setup --pool data")
	s1.until("tarn replicate -r data/lib --to s2")
	const born = "zfs get -Hp -o value createtxg tank/lib/a"
	copied := s2.sh(born)
	goesOn := func(word string) {
		s.t.Helper()
		s1.until("dir=$(zfs list -H -o name,mountpoint | awk '/lib.a/ { print $2 }') && mountpoint $dir && echo " + word + " >>$dir/file")
		s1.until("tarn replica resync lib/s2 --wait && tarn check")
		s.says(s2.sh(born), copied)
	}

	s1.sh("systemctl stop tarn-agent; zfs snapshot -r data@move; zfs send -R data@move >/var/stream; zfs receive -Fdu fresh </var/stream")
	s1.until("zpool export data")
	s1.until("zpool export fresh")
	s1.sh("rm /var/old; zpool import -d /var fresh data; systemctl start tarn-agent")
	s1.until("tarn status | grep 'tarn setup --reclaim data'")
	s1.types("tarn setup --reclaim data")
	goesOn("two")

	s1.sh("systemctl stop tarn-agent")
	s1.until("zpool export data")
	s1.sh("zpool import -d /var data vault; systemctl start tarn-agent")
	s1.until("tarn status | grep -e --was")
	s1.types("tarn setup --reclaim vault --was data")
	goesOn("three")
	s1.sh("! tarn pool list | grep data; tarn group promote lib --to s2 --wait")
	s.says(s2.sh("cat $(zfs get -H -o value mountpoint tank/lib/a)/file"), "one\ntwo\nthree")
}
