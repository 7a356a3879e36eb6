package servers

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

const backups = "use/backups.md"

// TestBackup backs up a pool with every kind of dataset, boots both servers, loses the source, and recovers it.
func TestBackup(t *testing.T) {
	s := newSite(t, false)
	const facts = "{ zfs get -rH -s local -t filesystem,volume -o name,property,value all rpool | grep -v -e tarn: -e ^rpool/tarn; grep ^rpool /proc/mounts | sort; }"
	const sums = "cd /srv; md5sum os/file legacy/file ro/file safe/file safe/heir/file"
	var want, disk string
	s.step("setup", func() {
		s.together(s1.boots(), s2.boots())
		s.together(s1.runs(install+`; zpool create rpool /dev/disk/by-id/scsi-*disk1; zfs create -o canmount=off -o mountpoint=none rpool/ROOT
			zfs create -o mountpoint=/srv/os rpool/ROOT/os; echo os >/srv/os/file; zfs snapshot rpool/ROOT/os@old; zfs clone -o canmount=noauto -o mountpoint=/ rpool/ROOT/os@old rpool/ROOT/old
			zfs create -o mountpoint=legacy rpool/data; mkdir /srv/legacy; echo 'rpool/data /srv/legacy zfs x-systemd.requires=zfs-import.target' >>/etc/fstab; mount /srv/legacy
			zfs create -o mountpoint=/srv/ro -o sharenfs=ro rpool/data/ro; echo ro >/srv/ro/file; zfs set readonly=on rpool/data/ro; echo legacy >/srv/legacy/file
			echo some-words | zfs create -o encryption=on -o keyformat=passphrase -o pbkdf2iters=100000 -o mountpoint=/srv/safe rpool/safe; zfs create rpool/safe/heir
			echo safe >/srv/safe/file; echo heir >/srv/safe/heir/file; zfs create -V 4M rpool/data/vm-100-disk-0; udevadm settle
			head -c 4M /dev/urandom >/dev/zvol/rpool/data/vm-100-disk-0; `+facts+" >/root/facts"),
			s2.runs(install+"; zpool create backup /dev/disk/by-id/scsi-*disk1"))
		want, disk = s.sh(s1, sums), s.sh(s1, "md5sum </dev/zvol/rpool/data/vm-100-disk-0")
		s.sh(s1, "tarn setup --pool rpool")
		s.sh(s2, "tarn setup --join "+s.token+" --pool tank --pool backup")
	})
	s.step("backup", func() {
		s.says(s.types(s1, backups, "tarn replicate -r rpool --to s2 --into backup/s1 --backup"), "Proxmox", "swap", "never promoted")
		s.sh(s1, facts+" | diff /root/facts -")
	})
	s.step("timer", s.marksByTimer)
	s.step("reboot", func() {
		s.together([]string{"reboot", string(s1)}, []string{"reboot", string(s2)})
		s.until(s1, "tarn check")
		s.sh(s1, "echo some-words | zfs load-key rpool/safe; zfs mount -a; "+facts+" | diff /root/facts -")
		s.sh(s2, `zfs mount -a; test -z "$(grep ^backup/s1 /proc/mounts; ls /dev/zd* 2>/dev/null)"`)
	})
	s.step("loss", func() {
		s.do("off", string(s1))
		s.until(s2, "tarn takeover --s1-is-off --yes")
		s.says(s.types(s2, backups, "tarn file device rpool/data/vm-100-disk-0 --consistent"), "/dev/zvol/backup/tarn-device-")
		s.says(s.sh(s2, "cat /dev/zvol/backup/tarn-device-* | md5sum"), disk)
		s.standsOn(backups, "tarn recover rpool --from s2 --into tank/restored")
		s.sh(s2, `tarn recover rpool --from s2 --into tank/restored >/root/steps; cat /root/steps; zfs mount -a; test -z "$(grep ^tank/restored /proc/mounts)"
			echo some-words | bash -e /root/steps; zpool export tank; zpool import tank; echo some-words | zfs load-key tank/restored/safe; zfs mount -a
			mkdir /srv/legacy; mount -t zfs tank/restored/data /srv/legacy; udevadm settle; touch /srv/safe/heir/new; zfs list tank/restored/ROOT/os@old`)
		s.says(s.sh(s2, sums+"; md5sum </dev/zvol/tank/restored/data/vm-100-disk-0"), want, disk)
	})
}

// marksByTimer installs the units of the manual, with a qm whose freeze works, fails or hangs.
func (s *site) marksByTimer() {
	page, err := os.ReadFile(filepath.Join(root, "docs", backups))
	units := regexp.MustCompile("(?s)```ini\n# (/etc/systemd/system/\\S+)\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if err != nil || len(units) != 2 {
		s.t.Fatalf("docs/%s has %d units: %v", backups, len(units), err)
	}
	for _, unit := range units {
		s.sh(s1, "cat >"+unit[1]+" <<'END'\n"+unit[2]+"END")
	}
	s.sh(s1, `printf '#!/bin/sh\necho $4 >>/run/qm\n[ $4 = fsfreeze-thaw ] || . /run/freeze\n' >/usr/sbin/qm; chmod +x /usr/sbin/qm; systemctl daemon-reload`)
	const marks = "zfs list -rH -t snapshot -o name rpool | grep -c @consistent || true"
	for _, freeze := range []string{"false", "sleep 999"} {
		s.sh(s1, "echo "+freeze+" >/run/freeze; : >/run/qm; systemctl start mark-vm100.service || true; test $(paste -sd, /run/qm) = fsfreeze-freeze,fsfreeze-thaw; test $("+marks+") = 0")
	}
	s.sh(s1, `echo true >/run/freeze; : >/run/qm; mkdir -p /var/lib/systemd/timers; touch -d yesterday /var/lib/systemd/timers/stamp-mark-vm100.timer`)
	s.types(s1, backups, "systemctl enable --now mark-vm100.timer")
	s.until(s1, "test $(paste -sd, /run/qm) = fsfreeze-freeze,fsfreeze-thaw && test $("+marks+") = 1")
	s.until(s2, "zfs list -H -t snapshot -o name backup/s1/data/vm-100-disk-0 | grep @consistent")
}
