package deploy

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// backupOfAPool has one server, whose pool has tarn's own keys. It is backed up off-site and to a second pool.
func backupOfAPool(s *site) {
	s1, box := s.add("s1", 1, true), s.add("box", 9, true)
	s1.sh(`truncate -s 4G /var/usb; zpool create usb /var/usb; zfs create -o quota=1G tank/data; echo marked >/tank/data/file
		mkdir -p /etc/tarn; mv /etc/tarn /etc/was; zfs create -o mountpoint=/etc/tarn tank/etc; cp -a /etc/was/. /etc/tarn`)
	s1.types("tarn setup --pool tank")
	s1.types("tarn setup --pool usb")
	s1.types("tarn setup --invite --offsite")
	box.types("tarn setup --join TOKEN --pool tank")
	s1.sh("tarn operator snapshot save /root/before")
	const backup = "tarn replicate -r tank --backup --to "
	s1.refuses(backup+"box", "--with-keys")
	s.says(s1.types("tarn replicate -r rpool --to s2 --backup", "rpool", "tank", "s2", "s1#usb"), "the copy usb/tank is never mounted")
	s1.refuses(backup+"box", "--with-keys")
	s1.refuses("tarn replicate tank/data --to box", "in a backup already")
	s1.sh(backup + "box --with-keys")

	s1.sh("systemctl stop tarn-agent tarn-controlplane; tarn mark tank; echo later >/tank/data/file; zfs create tank/new; systemctl start tarn-controlplane tarn-agent")
	s1.until("tarn group show tank | grep 'tank/new.*in_sync.*in_sync'")
	s1.sh("tarn replica resync tank/box --wait; tarn replica resync 'tank/s1#usb' --wait")
	box.sh("tarn file restore /tank/data/file --to /var/tmp/file; grep later /var/tmp/file; ! grep tank/tarn/ /proc/mounts")
	s.says(s1.sh("tarn recover tank --from box --into usb/marked --consistent"), `left behind: "tank/new"`, "zfs set 'mountpoint=/etc/tarn' usb/marked/etc")
	s1.sh(`! grep usb/marked /proc/mounts || false; zfs get -H -o value quota usb/marked/data | grep 1G
		zfs set mountpoint=/mnt/marked usb/marked/data; zfs mount usb/marked/data; grep marked /mnt/marked/file; touch /mnt/marked/new`)
	s1.sh("tarn recover tank/data --from s1#usb --into tank/again >/var/tmp/steps; sh -e /var/tmp/steps; zfs mount tank/again; grep later /tank/again/file")
	s1.until("tarn check")
	continuesAfterRestore(s1)
}

// continuesAfterRestore goes back to a state of the cluster that lacks the backup. Its copy keeps its history.
func continuesAfterRestore(s1 *server) {
	s1.sh("zfs list -H -t snapshot -o name -r usb/tank/data | grep consistent >/root/marked; tarn restore /root/before")
	s1.until("tarn host orphans list | grep usb/tank/data")
	s1.refuses("tarn replicate -r usb/tank --to box", "the copy of a backup that the cluster does not know")
	const again, allow = "tarn replicate -r tank --backup --to s1#usb --into usb/tank --timeout 3m", "tarn allow-dataset -r usb/tank /usb/tank"
	s1.refuses(again, allow)
	s1.sh(allow + "; " + again)
	s1.sh("echo restored >/tank/data/file; tarn replica resync 'tank/s1#usb' --wait; zfs list $(cat /root/marked)")
	s1.sh("tarn file restore /usb/tank/data/file --to /var/tmp/restored; grep restored /var/tmp/restored")
}

// twoBackups has two servers whose datasets have the same names. The off-site host must not give one's file for the other's.
func twoBackups(s *site) {
	s1, s2, box := s.add("s1", 1, true), s.add("s2", 2, true), s.add("box", 9, true)
	s1.types("tarn setup --pool tank")
	s1.types("tarn setup --invite")
	s2.types("tarn setup --join TOKEN --pool tank")
	s1.types("tarn setup --invite --offsite")
	box.types("tarn setup --join TOKEN --pool tank")
	for _, v := range []*server{s1, s2} {
		v.sh(`zfs create tank/sys; for d in etc $(hostname); do zfs create tank/sys/$d; hostname >/tank/sys/$d/file; done
			tarn replicate -r tank/sys --backup --to box`)
	}
	box.refuses("tarn file restore /tank/sys/etc/file --to /var/tmp", "s2-sys/etc, sys/etc")
	box.refuses("tarn file restore /tank/sys --to /var/tmp", "tarn offsite mount")
	box.sh(`tarn offsite mount s2-sys/etc /mnt/etc; grep -x s2 /mnt/etc/file; tarn offsite unmount /mnt/etc
		for host in s1 s2; do tarn file restore /tank/sys/$host --to /var/tmp; grep -x $host /var/tmp/$host/file; done`)
	// The host's own datasets below such a path stay within reach.
	box.sh(`zfs create -o mountpoint=/tank/sys/etc/own tank/own; cd /tank/sys/etc/own; echo box >file; zfs snapshot tank/own@1
		tarn file restore file --to /var/tmp/own; grep -x box /var/tmp/own`)
}

// diskAlone loses the only server. A machine with another name brings its pool back from the disk, and goes on.
func diskAlone(s *site) {
	s1 := s.add("s1", 1, true)
	s1.sh(`mkdir /var/disk; truncate -s 4G /var/disk/usb; zpool create usb /var/disk/usb; echo top >/tank/file
		for d in home home/ann db app app/db swap; do zfs create tank/$d; echo $d >/tank/$d/file; done; tarn setup --pool tank --pool usb`)
	s.says(s1.sh("tarn replicate -r tank --backup --to s1#usb --exclude tank/swap 2>&1"), "not copied: tank/swap")
	s1.sh("tarn pool eject usb --now; echo marked >/tank/db/file; sync; tarn mark tank/db; tarn doctor; echo last >/tank/home/ann/file; sync")
	s1.nightly()
	disk := s1.sh("tar -C /var -cS disk")
	s1.off()

	s3 := s.add("s3", 3, true)
	s3.feed("tar -C /var -x", disk)
	s3.sh("tarn setup --pool tank")
	s3.types("zpool import usb", "import", "import -d /var/disk")
	s3.refuses("tarn recover --from usb", "tarn setup --pool usb")
	s3.types("tarn setup --pool tank --pool usb")
	s.says(s3.types("tarn recover --from usb"), "usb/tank")
	s3.until("tarn status | grep 'tarn recover --from s3#usb'")
	s3.refuses("tarn allow-dataset -r usb/tank /usb/tank; tarn replicate -r tank --backup --to s3#usb", "no snapshot in common")
	s3.refuses("tarn recover tank/app --from usb --into tank/marked --consistent", "no such state")
	s.says(s3.types("tarn recover tank --from usb --into tank", "--into tank", "--into tank 2>&1 >/root/steps"), "tank/former-root")
	s3.sh(`sh -e /root/steps; zfs mount -a; grep last /tank/home/ann/file; grep marked /tank/db/file; grep app/db /tank/app/db/file
		for p in readonly=off canmount=on mountpoint=/mnt/top; do zfs set $p tank/former-root; done
		zfs mount -a; grep top /mnt/top/file; zfs get -H -p -r -o value guid usb/tank | sort >/root/before`)
	s3.types("tarn allow-dataset -r usb/tank /usb/tank")
	s3.types("tarn replicate -r tank --backup --to s1#usb", "s1#usb", "s3#usb --timeout 4m")
	// A dataset that was sent again would have a new GUID.
	s3.sh(`echo next | tee /tank/home/ann/file /mnt/top/file; sync; tarn replica resync 'tank/s3#usb' --wait
		zfs get -H -p -r -o value guid usb/tank | sort | grep -xFf /root/before | diff - /root/before
		for d in home/ann former-root; do tarn file restore /usb/tank/$d/file --to /var/tmp/file --overwrite; grep next /var/tmp/file; done`)
	s3.until("tarn check")
	s3.refuses("tarn recover tank --from usb --into tank --dry-run", "is not empty")
	s3.sh(`truncate -s 4G /var/new; zpool create new /var/new; tarn setup --pool new; tarn recover tank --from usb --into new
		zfs list new/home/ann new/former-root new/former-root-2`)
}

// nightly installs the manual's units for a disk, and runs them once.
func (v *server) nightly() {
	page, err := os.ReadFile(filepath.Join(tree, "docs/use/second-pool.md"))
	if err != nil {
		v.t.Fatal(err)
	}
	for _, unit := range regexp.MustCompile("(?s)```ini\n# (\\S+)\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		v.feed("cat >"+unit[1], strings.Replace(unit[2], "import", "import -d /var/disk", 1))
	}
	v.types("systemctl enable --now nightly-disk.timer")
	v.site.says(v.sh("systemctl start nightly-disk.service; ! zpool list usb; journalctl -u nightly-disk.service"), "have all that was written before")
}
