package servers

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestDiskAlone loses the only server. An empty machine with another name gets the disk, brings the pool back, and goes on
// with the backup.
func TestDiskAlone(t *testing.T) {
	const page, volume = "use/lost.md", "/dev/zvol/tank/vm"
	const guids = "zfs get -rHp -o value -t filesystem,volume guid usb/tank; zfs list -rHp -t snapshot -o guid,name usb/tank | grep @consistent | cut -f1"
	s, want := newSite(t, false), ""
	s.step("backup", func() {
		s.together(s1.boots(), s2.boots())
		s.together(s2.runs(install+"; tarn setup --pool tank"), s1.runs(install+`; zpool create usb /dev/disk/by-id/scsi-*disk1
			echo some-words | zfs create -o encryption=on -o keyformat=passphrase -o pbkdf2iters=100000 tank/safe; zfs create tank/safe/heir
			zfs create -V 4M tank/vm; udevadm settle; head -c 4M /dev/urandom >`+volume+`; echo top >/tank/file; tarn setup --pool tank --pool usb`))
		s.together([]string{"halt", string(s2)}, s1.runs("tarn replicate -r tank --backup --to s1#usb; echo old >/tank/safe/heir/file; tarn mark tank; tarn pool eject usb --strict"))
		want = s.sh(s1, "md5sum <"+volume)
		s.do("off", string(s1))
	})
	s.step("recovery", func() {
		if err := os.Rename(filepath.Join(s.dir, string(s1), "disk1"), filepath.Join(s.dir, string(s2), "disk1")); err != nil {
			s.t.Fatal(err)
		}
		s.do("on", string(s2))
		s.types(s2, page, "zpool import usb")
		s.types(s2, page, "tarn setup --pool tank --pool usb")
		s.says(s.sh(s2, "tarn recover --from usb"), "usb/tank")
		const recovery = "tarn recover tank --from usb --into tank"
		s.standsOn(page, recovery)
		s.sh(s2, recovery+" >/root/steps; cat /root/steps; echo some-words | bash -e /root/steps; zfs mount -a; grep old /tank/safe/heir/file")
		s.says(s.until(s2, "md5sum <"+volume), want)
	})
	s.step("next backup", func() {
		before := s.sh(s2, guids) // a dataset that is sent again gets a new one
		s.types(s2, page, "tarn allow-dataset -r usb/tank /usb/tank")
		s.standsOn(page, "tarn replicate -r tank --backup --to s1#usb")
		s.sh(s2, "echo new >/tank/safe/heir/file; echo new >"+volume+"; tarn replicate -r tank --backup --to s2#usb")
		s.says(s.sh(s2, guids), strings.Fields(before)...)
		s.until(s2, "tarn check")
		s.sh(s2, `echo some-words | zfs load-key -L prompt usb/tank/safe/heir; cd /root
			tarn file restore /usb/tank/safe/heir/file --to new; grep new new; tarn file restore /usb/tank/safe/heir/file --consistent --to old; grep old old
			tarn file restore /usb/tank/former-root/file --to top; grep top top; cmp $(tarn -q file device usb/tank/vm) `+volume)
	})
}
