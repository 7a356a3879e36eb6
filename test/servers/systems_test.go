package servers

import (
	"testing"

	"tarn/internal/testenv"
)

// system is an image of test/vm/build, with the patterns of the versions that it has to boot.
type system struct {
	suite, zfs                string
	debianVersion, zfsVersion string
}

func TestDebian12(t *testing.T) { quickStart(t, system{"bookworm", "yes", `^12\.`, `^2\.1\.`}) }
func TestDebian13(t *testing.T) { quickStart(t, system{"trixie", "yes", `^13\.`, `^2\.3\.`}) }
func TestBackports(t *testing.T) {
	quickStart(t, system{"trixie", "backports", `^13\.`, `bpo13`})
}

// quickStart takes a share and a tree through promotions, a reboot and a takeover, while a client writes to both.
func quickStart(t *testing.T, on system) {
	t.Setenv("TARN_VM_SUITE", on.suite)
	t.Setenv("TARN_VM_ZFS", on.zfs)
	s := newSite(t, false)
	s.step("setup", func() {
		s.together(s1.boots(), s2.boots(), client.boots("nopool"))
		s.sh(s1, "uname -r; zfs version; grep '"+on.debianVersion+"' /etc/debian_version; grep '"+on.zfsVersion+"' /sys/module/zfs/version")
		s.together(s1.runs(install), s2.runs(install))
		s.pair(twoServers)
	})
	s.step("replicate", s.replicateShareAndTree)
	s.step("restore", s.restoreDeletedFile)
	s.step("there", func() { s.promoteUnderClient(s2) })
	s.step("back", func() { s.promoteUnderClient(s1) })
	s.step("reboot", func() {
		w := s.write(movingShare, movingMember)
		s.do("reboot", string(s1))
		w.end(s1)
	})
	s.step("takeover", s.takeoverAfterPowerCut)
}

func (s *site) replicateShareAndTree() {
	s.sh(s1, "zfs create tank/home; zfs create -p tank/srv/ann; chmod 777 /tank/home /tank/srv/ann; echo hello >/tank/home/notes.txt")
	s.serviceAddresses()
	s.types(s1, twoServers, replicateHome)
	s.sh(s1, "grep ' /tank/home zfs rw,nosuid,nodev' /proc/mounts")
	s.sh(s1, replicateTree)
	for name, address := range map[string]string{"home": "192.0.2.200", "srv": "192.0.2.201"} {
		s.sh(s1, "tarn -q share set "+name+" -e tarn:rpo=10m --address "+address) // more snapshots would overload a machine
	}
	s.until(client, "showmount -e 192.0.2.200 && showmount -e 192.0.2.201")
}

func (s *site) restoreDeletedFile() {
	s.sh(s1, "rm /tank/home/notes.txt; tarn file restore /tank/home/notes.txt")
	s.sh(client, "mount -t nfs s1:/tank/home /mnt; grep hello /mnt/notes.txt; umount /mnt")
}

// promoteUnderClient also writes on the new owner, as soon as tarn calls the share served.
func (s *site) promoteUnderClient(to machine) {
	w := s.write(movingShare, movingMember)
	s.until(to, "tarn check && mountpoint /tank/home")
	s.sh(to, "tarn promote home --to "+string(to)+"; touch /tank/home/promoted")
	s.sh(to, "tarn promote srv --to "+string(to)+"; touch /tank/srv/ann/promoted")
	w.end(to)
}

func (s *site) takeoverAfterPowerCut() {
	last := s.sh(s1, "date +%s%N | tee /tank/home/last /tank/srv/ann/last")
	s.until(s1, "tarn -q replica resync home/s2 --wait && tarn -q replica resync srv/s2 --wait")
	s.sh(client, "umount -R /mnt/*")
	s.do("off", string(s1))
	s.until(s2, "tarn takeover --s1-is-off")
	for _, e := range []export{movingShare, movingMember} {
		s.until(client, "mount -t nfs "+e.source+" /mnt")
		if got := s.sh(client, "cat /mnt"+e.below+"/last; touch /mnt"+e.below+"/after; umount -R /mnt"); got != last {
			testenv.Broken(s.t, "the last file of %s has %q, and had %q", e.name, got, last)
		}
	}
}
