package deploy

import (
	"strings"
	"time"
)

// comparisons proves each kind of copy equal, and finds a rotten block and wrong bytes.
func comparisons(s *site) {
	s1, s2, box := s.add("s1", 1, true), s.add("s2", 2, true), s.add("box", 9, true)
	s1.sh(`truncate -s 4G /var/usb; zpool create usb /var/usb; zfs create -p tank/home/ann; zfs create tank/sys; date >/tank/sys/f
		yes ROTTING-BLOCK | head -c 1M >/tank/home/rots; tarn setup --pool tank --pool usb`)
	s1.types("tarn setup --invite")
	s2.types("tarn setup --join TOKEN --pool tank")
	s1.types("tarn setup --invite --offsite")
	box.types("tarn setup --join TOKEN --pool tank")
	s1.sh(`for to in s2 s1#usb box; do tarn replicate -r tank/home --to $to; done; tarn replicate tank/sys --to s2 --backup`)
	if out := s1.types("tarn replica verify home"); strings.Count(out, "is equal to the active replica (2 datasets") != 3 {
		s.t.Errorf("three copies are equal:\n%s", out)
	}
	s1.until("tarn replica show sys/s2 | grep -i 'found equal  *20'") // by itself
	s1.sh("tarn share show home | grep -i 'found equal.*: 20'; curl -s http://127.0.0.1:7401/metrics | grep '^tarn_replica_verified'")
	ejectsDuringAComparison(s1)

	s1.sh("printf XXXXXXXX | dd of=/var/usb bs=1 seek=$(grep -abom1 ROTTING-BLOCK /var/usb | cut -d: -f1) conv=notrunc,fsync; zpool import -d /var usb")
	s1.until("tarn replica verify home/s1#usb --last | grep 'cannot read'") // the comparison from before the eject
	s1.refuses("tarn replica resync home/s1#usb --wait", "tarn replica mend")
	s1.refuses("tarn replica verify home/s1#usb", "home: its pool cannot read some of its data")
	s1.sh("tarn replica delete home/s1#usb --wait")
	mendsWrongBytes(s1, s2)
}

// ejectsDuringAComparison leaves the pool usb exported.
func ejectsDuringAComparison(s1 *server) {
	s1.sh("head -c 600M /dev/urandom >/tank/home/large; tarn replica resync home/s1#usb --wait --timeout 5m")
	s1.sh("! tarn replica verify home/s1#usb --timeout 1ms")
	s1.until("pgrep -f 'zfs send.* usb/'")
	begun := time.Now()
	s1.sh("tarn pool eject usb --now; rm /tank/home/large; ! tarn status | grep damaged")
	s1.t.Logf("the eject took %s", time.Since(begun))
}

// mendsWrongBytes gives s2 an increment with other bytes. Their differences cancel out in the checksum of the stream.
func mendsWrongBytes(s1, s2 *server) {
	const right, wrong = "mmmmmmmmmmmmmmmmmmmm", "nmmmimmmsmmmimmmnmmm"
	base := strings.TrimSpace(s2.sh("systemctl stop tarn-agent; zfs list -H -t snapshot -s createtxg -o name | grep ^tank/home/ann@ | tail -1"))
	stream := s1.sh("echo " + right + " >'/tank/home/ann/a b'; sync; zfs snapshot tank/home/ann@sent; zfs send -i " + base + " tank/home/ann@sent")
	receive := s2.command(s2.t.Context(), "zfs", "receive", "-u", "tank/home/ann")
	receive.Stdin = strings.NewReader(strings.Replace(stream, right, wrong, 1))
	if out, err := receive.CombinedOutput(); err != nil {
		s2.t.Fatalf("%v: %s", err, out)
	}
	s2.sh("systemctl start tarn-agent")
	s1.until("tarn replica resync home/s2 --wait")
	s1.refuses("tarn replica verify home", "home/ann: it differs from the active replica in 1 file\n  '/a b'")
	s1.until("tarn check | grep 'CRITICAL.*is damaged'")
	s1.refuses("tarn promote home --to s2", "tarn replica mend")
	s1.sh("tarn replica mend home/s2 --yes --timeout 3m; tarn replica verify home; tarn promote home --to s2")
	s2.sh("grep " + right + " '/tank/home/ann/a b'; tarn replica divergent list home | grep ann")
}
