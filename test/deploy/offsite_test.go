package deploy

import (
	"fmt"
	"strings"
	"time"
)

// offsite has one server and an off-site host, which leaves, is attacked from home, and outlives that.
func offsite(s *site) {
	s1, box := s.add("s1", 1, true), s.add("box", 9, true)
	s.seed(s1, box)
	s.homeAlone(s1, box)
	s.rotate(s1, box)
	safe := s1.sh("tar -C /var/lib/tarn/pki -c ca.pem ca.key")
	good := s.attack(s1, box)
	s1.off()

	box.until("grep 'home is silent' /var/told")
	s.says(box.types("tarn offsite list"), "users/ann", "the deletion of the copy of share \"home\" waits")
	box.types("tarn offsite mount home /mnt/home --at TIME", "TIME", good)
	box.sh("grep yesterday /mnt/home/file; ! touch /mnt/home/new")
	box.types("tarn offsite unmount /mnt/home")
	box.sh("tarn offsite mount users /mnt/users; grep 'in /ann/mail' /mnt/users/ann/mail/file; tarn offsite unmount /mnt/users")
	box.sh("tarn file restore /tank/users/ann --to /var/tmp; grep 'in /ann/mail' /var/tmp/ann/mail/file")
	s.rebuild(box, safe, good)
}

// receiver stands for a push service on the off-site host. It appends each request to /var/told.
const receiver = `systemd-run --unit receiver python3 -c '
import http.server as h
class R(h.BaseHTTPRequestHandler):
    def do_POST(s):
        with open("/var/told", "ab") as f: f.write(s.rfile.read(int(s.headers["Content-Length"])))
        s.send_response(200); s.end_headers()
h.HTTPServer(("127.0.0.1", 8080), R).serve_forever()'`

func (s *site) seed(s1, box *server) {
	s1.sh(`zfs create tank/home; chmod 777 /tank/home; echo old >/tank/home/file; for d in "" /ann /ann/mail; do zfs create tank/users$d; echo "in $d" >/tank/users$d/file; done`)
	s1.types("tarn setup --pool tank")
	box.refuses("tarn setup --offsite --pool tank --join "+s.token, "would make the machine a full member")
	s1.types("tarn setup --invite --offsite")
	box.refuses("tarn setup --witness --join "+s.token, "is for an off-site host")
	box.types("tarn setup --join TOKEN --pool tank")
	box.refuses("tarn join --dir /tmp/again --address 192.0.2.1:7400 "+strings.Split(s.token, "+")[0], "token")
	box.sh(`! { find /etc/tarn /var/lib/tarn* -name ca.key -o -name 'gossip*' -o -name client.toml; ss -Hlntup | grep '"tarn"' | grep -v 127.0.0.1; } | grep .`)
	box.sh(`sed -i 's/^hold = .*/&\nsilence = "45s"/' /etc/tarn/agent.toml; systemctl restart tarn-agent; ` + receiver)
	box.until("ss -Hlnt | grep 8080")
	box.types("tarn offsite notify URL", "URL", "http://127.0.0.1:8080/")

	s.says(s1.types("tarn replicate -r tank/users --to box"), "its off-site copy on box#tank keeps the history 90d:1d")
	s1.sh("tarn share manage tank/home --from s1 --name home --type replicated --wait; tarn access allow home 192.0.2.0/24 --wait; tarn share set home -e revert_to_snapshot_support=true")
	s1.refuses("tarn replica create home", "off-site")
	s1.refuses("tarn replica create home --to box --hours 22:00-25:00", "as in 22:00-06:00")
	s1.refuses("tarn replica create home --to box --rpo 1h --hours 22-6", "missed every day")
	closed := fmt.Sprintf("%02d:00-%02d:00", (time.Now().UTC().Hour()+3)%24, (time.Now().UTC().Hour()+11)%24)
	s1.types("tarn replica create home --to box --rpo 24h --keep 90d:1d,1825d:30d --hours 22:00-06:00", "22:00-06:00", closed)
	s1.sh("tarn snapshot create home --name first --wait; tarn replica show home/box | grep 'status  *creating'")
	s1.sh("tarn replica set home/box --hours always")
	s1.until("tarn replica show home/box | grep in_sync")
	s1.types("tarn replica set home/box --hours 22:00-06:00 --rate-limit 2M", "22:00-06:00", "always")
	s1.refuses("tarn replica promote home/box --force --reason test", "never promoted")
	box.sh("! grep tank/tarn /proc/mounts")
}

// behindNAT moves a server to a network from which the client's machine masquerades it.
func (s *site) behindNAT(v *server) {
	run(s.t.T, "nsenter", "--target", s.client.holder, "--net", "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
	s.client.sh(fmt.Sprintf(`ip link set %s nomaster; ip address add 10.9.0.1/24 dev %[1]s;
		nft 'add table ip nat; add chain ip nat out { type nat hook postrouting priority 100; }; add rule ip nat out ip saddr 10.9.0.0/24 masquerade'
		nft 'add chain ip nat wall { type filter hook forward priority 0; }; add rule ip nat wall oifname %[1]s ct state new drop'`, v.name))
	v.sh("ip address flush dev eth0; ip address add 10.9.0.2/24 dev eth0; ip route add default via 10.9.0.1")
}

// homeAlone boots and changes home while the off-site host travels.
func (s *site) homeAlone(s1, box *server) {
	box.sh("zfs snapshot tank@flush")
	box.off()
	s1.sh("zfs snapshot tank@flush")
	s1.off()
	s1.on()
	s1.takesWrites(home)
	s1.sh(`tarn access allow home 198.51.100.0/24 --wait; tarn snapshot delete first --wait; tarn snapshot create home --name second --wait
		zfs create tank/users/bob; echo bob >/tank/users/bob/file; echo yesterday >/tank/home/file`)
	s1.until("tarn host list | grep 'box .*away' && tarn replica list --share home | grep 'in_sync .*box'")
	box.on()
	s.behindNAT(box)
	box.sh(receiver)
	box.types("tarn offsite wait")
	s1.until("tarn group show users | grep 'users/bob .*box in_sync'")
	s1.until("tarn share history home 2>&1 | grep 'on box, the deletion of the snapshot' && tarn check")
	box.types("tarn doctor")
}

func (s *site) rotate(s1, box *server) {
	box.sh("truncate -s 8G /var/usb1; zpool create usb1 /var/usb1; tarn setup --pool usb1")
	s1.sh("head -c 6M /dev/urandom >/tank/home/large; tarn snapshot create home --name large --wait; tarn replica create home --to box#usb1 --rpo 14d --rate-limit 20K")
	s1.until("tarn replica list --share home | grep -E 'usb1 .*(full|incremental)'")
	box.sh("systemd-run --unit eject -p StandardOutput=file:/var/eject tarn pool eject usb1")
	box.until("grep 'waiting for the transfers' /var/eject && zpool list usb1")
	s1.sh("tarn replica set home/box#usb1 --rate-limit 10M")
	box.until("grep 'is exported' /var/eject")
	box.sh("tarn doctor; ! zpool list usb1")
	box.types("zpool import usb1", "import", "import -d /var")
	s1.until("tarn replica list --share home | grep 'in_sync .*usb1'")
	box.types("tarn pool eject usb1")
	s1.until("tarn pool list | grep -i 'usb1.*unavail' && tarn check")
	box.sh("zpool import -d /var usb1")
	s1.sh("tarn replica delete home/box#usb1 --wait")
	s1.until("tarn status | grep 'box holds back orders to destroy data: the deletion of the copy'")
	box.refuses("tarn offsite release /tank/none", "has no copy of share")
	box.types("tarn offsite release")
	box.until("test $(zfs list -rH usb1/tarn | grep -vc '/[.]') = 1")
	box.until("tarn offsite release /tank/users 2>&1 | grep 'no such order waits'")
}

// attack spoils the files, and deletes and purges all that an operator can reach. It returns a time before that.
func (s *site) attack(s1, box *server) (good string) {
	s1.sh("tarn snapshot create home --name third --wait; tarn replica resync home/box --wait")
	good = strings.TrimSpace(s1.sh("now=$(date -u +%FT%TZ); until [ $(date -u +%FT%TZ) != $now ]; do :; done; echo $now"))
	box.until("! tarn offsite list | grep ' -$'")
	s1.sh(`tarn replica set home/box --keep none; echo spoilt >/tank/home/file; tarn replica resync home/box --wait
		for name in second large third; do tarn snapshot delete $name --wait; done`)
	s1.until("tarn share history home 2>&1 | grep 'the end of the rule \"1825d:30d\"'")
	s1.sh("tarn replica delete home/box --wait; tarn share delete home --wait") // it is of `share manage`, and so is destroyed
	s1.sh("tarn replica unmanage users/box --wait")
	s1.until("test $(tarn host orphans list | grep -c box) -ge 4")
	s1.sh("for id in $(tarn -q host orphans list); do tarn host orphans purge $id --reason attack --yes; done")
	box.until("test $(tarn offsite list 2>&1 | grep -c 'the deletion of the copy') = 5 && grep 'ordered the off-site host to destroy' /var/told")
	return good
}

// backup returns the first backup of the control plane that an off-site host lists.
func (v *server) backup() string {
	v.until("tarn offsite list | grep backups/")
	backup := v.sh("cat $(tarn offsite list 2>/dev/null | grep -o '[^ ]*/backups/.*' | sort | head -1)")
	if strings.Contains(backup, "192.0.2") {
		v.t.Error("the backup is not encrypted")
	}
	return backup
}

// restoredServer restores the control plane on a new s1, at another address, and lets the off-site host find it.
func (s *site) restoredServer(box *server, safe, backup string) *server {
	s1 := s.add("s1", 2, true)
	s1.feed("cat >/root/backup", backup)
	s1.feed("mkdir /root/safe; tar -C /root/safe -x", safe)
	s1.types("tarn setup --pool tank")
	s1.refuses("tarn restore /root/backup", "another ca.key")
	_, advice, _ := strings.Cut(s1.types("tarn restore FILE --ca SAFE", "FILE", "/root/backup", "SAFE", "/root/safe"), "address is new:\n")
	box.refuses("tarn setup --rejoin "+s.token, "must not get to an off-site host")
	box.sh(strings.Split(advice, "\n")[0])
	return s1
}

// rebuild brings all shares back, from the off-site host that is still behind NAT, and gives them a second server.
func (s *site) rebuild(box *server, safe, good string) {
	s1 := s.restoredServer(box, safe, box.backup())
	const first = "zfs get -rHp -o name,value createtxg tank/tarn | grep -v @"
	before := box.sh(first)
	s1.types("tarn offsite recover box")
	s1.sh("grep 'in /ann/mail' /tank/users/ann/mail/file; grep bob /tank/users/bob/file")
	path := strings.TrimSpace(s1.sh("tarn replica show home/s1 | awk '/^mountpoint/ { print $2 }'"))
	s1.takesWrites(path)
	s1.sh("echo after >/tank/users/ann/file; tarn replica resync users/box --wait; tarn replica resync home/box#tank --wait")
	s.says(box.sh(first), before)
	box.sh("tarn offsite mount users/ann /mnt/ann; grep after /mnt/ann/file; ! tarn offsite list 2>&1 | grep -E 'deletion of the copy|divergent'")
	s1.sh("tarn share create past --from home --at " + good + " --wait; grep yesterday $(tarn replica show past/s1 | awk '/^mountpoint/ { print $2 }')/file")
	box.until("grep -i 'resolved' /var/told")
	s.oneMemberBack(s1)

	s2 := s.add("s2", 3, true)
	s1.types("tarn setup --invite")
	s2.types("tarn setup --join TOKEN --pool tank")
	s1.types("tarn replica create home --to s2 --wait")
	s1.until("tarn replica create users --to s2 --wait || ! tarn group show users")
	s1.until("tarn group show users | grep 'users/ann/mail .*s2 in_sync'")
}

// oneMemberBack gets a destroyed member back while home is alive.
func (s *site) oneMemberBack(s1 *server) {
	s1.sh("zfs set tarn:exclude=on tank/users/bob")
	s1.until("! tarn share show users/bob && zfs destroy -r tank/users/bob")
	s1.types("tarn recover users/bob --from box --into tank/bob")
	s1.sh("grep bob /tank/bob/file; touch /tank/bob/new; tarn recover users/bob --from box --into tank/bob; ls /tank/bob/new")
	s1.refuses("tarn recover users/ann --from box --into tank/users", "tank/users")
}

// feed runs a script with data on its standard input.
func (v *server) feed(script, data string) {
	v.t.Helper()
	cmd := v.command(v.t.Context(), "sh", "-ec", script)
	cmd.Stdin = strings.NewReader(data)
	if out, err := cmd.CombinedOutput(); err != nil {
		v.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// secondPool has one server, whose copies on a second pool go away, come back, and outlive the first pool.
func secondPool(s *site) {
	s1 := s.add("s1", 1, true)
	s1.sh(`truncate -s 4G /var/usb; zpool create usb /var/usb; for d in photos users users/ann users/old; do zfs create tank/$d; echo $d >/tank/$d/file; done`)
	s1.types("tarn setup --pool tank")
	s1.types("tarn setup --pool usb")
	s1.until("tarn pool list | grep usb")
	s1.refuses("tarn replicate tank/photos --to s1", "--to s1#POOL")
	s.says(s1.types("tarn replicate tank/photos --to s1#usb"), "the local copy usb/photos", "not from that of s1")
	s1.sh("tarn replicate -r tank/users --to s1#usb")
	s1.until("tarn check")
	s1.sh("tarn recover photos --from s1#usb; grep photos /tank/photos-recovered/file; tarn share delete photos-recovered --yes --wait")
	s1.until("zfs destroy -r tank/photos-recovered")
	s.destroyedMemberBack(s1)
	s1.refuses("tarn pool eject tank", "active replica")

	s1.sh("systemctl restart tarn-agent; tarn pool eject usb; echo later | tee -a /tank/photos/file /tank/users/ann/file")
	s1.until("tarn pool list | grep 'usb.*UNAVAIL'")
	s1.sh("tarn snapshot create photos --name away --wait; tarn access allow photos 192.0.2.0/24 --wait; tarn check; tarn doctor")
	s1.sh("zfs set tarn:exclude=on tank/users/old; zfs create tank/users/late")
	s1.until("! tarn share show users/old && tarn group show users | grep 'users/late .*away'")
	s1.sh("tarn check; ! journalctl -u tarn-agent | grep level=ERROR")
	s1.sh("tarn replica set photos/s1#usb --rpo 2s")
	s1.until("tarn status | grep 'photos.*RPO'")
	s1.sh("tarn replica set photos/s1#usb --rpo 7d; zpool import -d /var usb")
	s1.until("tarn replica resync photos/s1#usb --wait && tarn replica resync users/s1#usb --wait")

	s1.sh("tarn replica promote photos/s1#usb --wait; touch /usb/photos/moved; tarn replica promote photos/s1#tank --wait; ls /tank/photos/moved")
	s1.sh("tarn replica set photos/s1#usb --rpo 7d | grep 'a local copy'")
	s1.until("! mountpoint /usb/photos && tarn replica resync photos/s1#usb --wait")

	s1.sh("zfs snapshot usb@kept") // zfs-fuse forgets what was only synced
	s1.off()
	s1.storage = false
	s1.on()
	s1.sh("rm /var/tank")
	s1.pools()
	s1.until("tarn pool list | grep 'tank.*FAULTED'")
	s1.until("tarn check | grep 'tarn promote photos/s1#usb --force'") // the leader counts the host as up again
	s1.types("tarn promote photos --to s1#usb --force --reason 'tank is lost'")
	s1.sh("tarn group promote users --to s1#usb --force --reason 'tank is lost' --wait")
	s.says(s1.sh("cat /usb/photos/file /usb/users/ann/file; touch /usb/photos/new /usb/users/ann/new"), "photos\nlater\nusers/ann\nlater")
	s1.sh("tarn snapshot show away | grep available")
}

// destroyedMemberBack makes a new share of the divergent copy that a destroyed member has left on the second pool.
func (s *site) destroyedMemberBack(s1 *server) {
	s1.sh("zfs create tank/users/gone; echo gone >/tank/users/gone/file")
	s1.until("tarn group show users | grep 'users/gone .*in_sync' && tarn replica resync users/s1#usb --wait && zfs destroy -r tank/users/gone")
	s1.until("tarn replica divergent list --all | grep usb")
	s1.sh("tarn recover users/gone --from s1#usb --into tank/back; grep gone /tank/back/file; touch /tank/back/new")
	s1.sh("tarn replica create back --to s1#usb --wait; tarn replica delete back/s1#usb --yes --wait; tarn share delete back --yes --wait")
	s1.until("zfs destroy -r tank/back")
	s1.sh("for id in $(tarn -q replica divergent list --all); do tarn replica divergent purge $id --reason saved --yes; done")
	s1.until("tarn check")
}

// seededDisk carries the first copy to the off-site host, which must not receive it again.
func seededDisk(s *site) {
	s1, box := s.add("s1", 1, true), s.add("box", 9, true)
	s1.sh("mkdir /var/disk; truncate -s 4G /var/disk/usb; zpool create usb /var/disk/usb; zfs create tank/photos; head -c 20M /dev/urandom >/tank/photos/file")
	s1.sh("tarn setup --pool tank --pool usb")
	s1.types("tarn setup --invite --offsite")
	box.types("tarn setup --join TOKEN --pool tank")
	s1.types("tarn replicate tank/photos --to s1#usb")
	s1.types("tarn pool eject usb")
	box.feed("tar -C /var -x", s1.sh("tar -C /var -cS disk"))
	box.types("zpool import usb", "import", "import -d /var/disk")
	box.types("tarn setup --pool usb")
	s1.until("tarn pool list | grep 'box.*#usb.*ONLINE' && tarn host orphans list | grep usb")
	s1.types("tarn host orphans list")
	s1.types("tarn replica create photos --to box#usb --wait")
	box.sh("test $(cat /sys/class/net/eth0/statistics/rx_bytes) -lt 10000000")
	s1.types("tarn replica unmanage photos/s1#usb")
	s1.until("test $(tarn -q replica list --share photos | wc -l) = 2")
	s1.sh(`sed -zi 's/\[\[pool]]\nname = "usb"\n[^\n]*\n//' /etc/tarn/agent.toml; systemctl restart tarn-agent`)
	s1.until("tarn check")
}

// pulledCopy continues on the off-site host from a tree that syncoid has pulled, and must not receive it again.
func pulledCopy(s *site) {
	s1, box := s.add("s1", 1, true), s.add("box", 9, true)
	s1.sh("zfs create -p tank/users/ann; head -c 20M /dev/urandom >/tank/users/ann/file; zfs snapshot -r tank/users@last-year")
	box.sh("zfs create tank/backup")
	s.syncoid(s1, box, "-r root@s1:tank/users root@box:tank/backup/srv")
	s1.sh("zfs destroy -r tank/users@last-year; tarn setup --pool tank")
	s1.types("tarn setup --invite --offsite")
	box.types("tarn setup --join TOKEN --pool tank")
	box.refuses("tarn offsite take tank/backup/srv", "add -r")
	box.types("tarn offsite take -r tank/backup/srv")
	s.says(box.sh("tarn offsite list 2>&1"), "tank/backup/srv is offered (2 datasets)")
	s.says(s1.types("tarn replicate -r tank/users --to box"), "tank/users/ann from tank/backup/srv/ann")
	box.sh("test $(cat /sys/class/net/eth0/statistics/rx_bytes) -lt 10000000; test $(zfs list -H -t snapshot -o name | grep -c @last-year) = 2")
}
