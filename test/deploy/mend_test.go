package deploy

import "strings"

// rottenDisk spoils a block of a member on the disk, which has a longer history than its source, and mends that copy.
func rottenDisk(s *site) {
	s1 := s.add("s1", 1, true)
	s1.sh(`truncate -s 4G /var/usb; zpool create usb /var/usb; zfs create -p tank/t/books/sub; yes ROTTING-BLOCK | head -c 1M >/tank/t/books/f; echo old >/tank/t/books/g; sync
		tarn setup --pool tank --pool usb; tarn replicate -r tank/t --to s1#usb --keep none --keep-copy 1h:all; zpool scrub usb`)
	at := strings.TrimSpace(s1.sh("date -u +%FT%TZ"))
	s1.until("tarn replica show t/s1#usb | grep -i 'clean scrub  *20'")
	s1.sh("tarn pool eject usb; tarn replica show t/s1#usb | grep -i 'clean scrub  *20'; curl -s http://127.0.0.1:7401/metrics | grep 'clean_scrub.*usb.} 1'")
	s1.sh("zpool import -d /var usb; zfs list -H -t snapshot -d 1 -o name tank/t/books | head -1 >/root/old")
	s1.until("echo sound >/tank/t/books/f; date >/tank/t/books/g; sync; tarn replica resync t/s1#usb --wait; ! zfs list $(cat /root/old)")
	s1.refuses("tarn replica mend t/s1#usb", "no known damage")
	s1.sh("printf XXXXXXXX | dd of=/var/usb bs=1 seek=$(grep -abom1 ROTTING-BLOCK /var/usb | cut -d: -f1) conv=notrunc,fsync; zpool scrub usb")
	later := recoversPastDamage(s1)
	s.says(s1.sh(strings.TrimSpace(s1.until("tarn status | grep -o 'tarn replica mend [a-z0-9/#-]*'"))+" --timeout 3m 2>&1"), "sent anew: t/books.")
	s1.until("tarn status | grep 'no replica is affected'")
	s.says(s1.sh("tarn history t 2>&1"), "that no replica has")
	s1.sh("tarn file restore /usb/t/books/f --to /var/tmp; cmp /var/tmp/f /tank/t/books/f; zfs list usb/t/books/sub; tarn file restore /tank/t/books/g --to /var/tmp --at " + at + "; grep old /var/tmp/g")
	s.says(s1.sh("tarn recover t/books --from usb --dry-run --at "+at+" 2>&1"), "was put aside later")
	s1.sh("tarn recover $(zfs list -H -o name | grep 'usb/tarn/.divergent/' | head -1) --from usb --into tank/aside --timeout 3m --at " + later + "; grep sound /tank/aside/f")
	s.says(s1.sh("tarn replica divergent purge t --reason rotten --yes --wait 2>&1"), "that no replica has")
}

// recoversPastDamage gives up a recovery that an old state stops, and gets the newest state alone. It returns its time.
func recoversPastDamage(s1 *server) string {
	s1.refuses("tarn recover t/books --from usb --into tank/stuck --timeout 40s", "--no-history")
	s1.sh("tarn share delete stuck --wait")
	s1.until("! zfs list tank/stuck")
	s1.sh("tarn recover t/books --from usb --into tank/last --no-history --timeout 3m; grep sound /tank/last/f; zfs list tank/last/sub")
	return strings.TrimSpace(s1.sh("date -u +%FT%TZ"))
}
