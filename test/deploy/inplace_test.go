package deploy

// inPlace replicates a dataset below /var/lib under a running program, moves it, and renames it.
func inPlace(s *site, s1, s2 *server) {
	const replicate = "tarn replicate tank/db --to s2 --timeout 2m"
	s1.sh("zfs create -o mountpoint=/var/lib/mydb tank/db; mkfifo /run/lines")
	s1.sh("systemd-run --unit writer sh -c 'exec 3<>/run/lines; exec cat <&3 >/var/lib/mydb/log'")
	s1.refuses(replicate, "tarn allow-dataset tank/db /var/lib/mydb")
	s1.sh("tarn allow-dataset tank/db /var/lib/mydb")
	s1.refuses(replicate, "s2: /var/lib/mydb is a path of the operating system")
	s2.sh("tarn allow-dataset tank/db /var/lib/mydb; mkdir /var/lib/mydb; touch /var/lib/mydb/own; zfs create tank/db")
	s1.refuses(replicate, "tank/db exists already")
	s2.until("zfs destroy tank/db") // zfs-fuse is busy for a moment after an unmount
	s1.refuses(replicate, "the path /var/lib/mydb is taken")
	s.says(s1.sh(replicate+" --own-paths --dry-run"), "the copy is the dataset tank/db\n")
	s2.sh("rm /var/lib/mydb/own")
	s.says(s1.sh(replicate), "stays mounted at /var/lib/mydb with its files open", "in_sync")
	s1.sh("echo adopted >/run/lines; systemctl is-active writer")
	s1.until("grep adopted /var/lib/mydb/log")
	s1.sh("systemctl stop writer; tarn replica promote db/s2 --wait")
	s2.sh("grep adopted /var/lib/mydb/log; echo moved >>/var/lib/mydb/log")
	s2.sh("test \"$(zfs get -H -o value setuid,devices,sharenfs tank/db | sort -u)\" = off")

	s1.sh("zfs create tank/web; echo page >/tank/web/index; tarn replicate tank/web --to s2 --into tank/sites/web --timeout 2m")
	s2.until("grep page /tank/web/index")
	s1.until("zfs rename tank/web tank/shop")
	s1.sh("zfs create tank/web; echo other >/tank/web/index")
	s1.until("tarn replica show web/s1 | grep -w tank/shop && tarn share show web | grep /tank/shop && echo sale >/tank/shop/offer")
	s2.until("grep sale /tank/shop/offer")
	s1.until("tarn check")
	s1.sh("! zfs list -H -t snapshot | grep tank/web@; grep other /tank/web/index")
	s1.sh("tarn replica delete web/s2 --wait; tarn share unmanage web --wait --timeout 1m; touch /tank/shop/mine; ! zfs get -H -s local all tank/shop | grep tarn:")
	s2.sh("! zfs list tank/sites/web; ! grep -q sites /var/lib/tarn-helper/places.json")
}
