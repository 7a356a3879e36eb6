package deploy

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
