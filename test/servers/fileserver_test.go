package servers

import "testing"

const makeRaidz = `zpool create tank raidz /dev/disk/by-id/scsi-*disk[012]; zfs create -o canmount=off tank/reserved`

// olderFileServer has the datasets of fileServer, and the exports and the bind mount that 0.8 leaves alone.
const olderFileServer = fileServer + `; sed -i '/fsid=0/d; /^.tank.srv/d' /etc/exports; sed -i 's/ bind,/ bind,nofail,/' /etc/fstab; exportfs -ra`

// reserveMost leaves a pool nearly full by its usable space, and nearly empty by the figures of zpool list.
const reserveMost = "zfs set refreservation=$(($(zfs get -Hpo value available tank) * 9 / 10)) tank/reserved"

// TestFileServerKeepsAllInAnUpgrade upgrades 0.8, by way of the last release, beside foreign exports and a bind mount,
// on a raidz.
func TestFileServerKeepsAllInAnUpgrade(t *testing.T) {
	const squashed = "65534 1234"
	s := newSite(t, true)
	rights := [6]string{squashed, squashed, squashed, squashed, squashed, squashed}
	access := accessTable(rights, rights)
	var copies string
	const listCopies = `zfs list -Hro name,guid tank | grep -v '/\.'`

	s.step("setup", func() {
		s.together(s1.boots("nopool"), s2.boots("nopool"), client.boots("nopool"))
		s.together(s1.runs(makeRaidz+"; "+olderFileServer+"; cd older; "+install), s2.runs(makeRaidz+"; cd older; "+install))
		s.pair(twoServers)
		s.longerLeases(s1, s2)
		s.until(s1, replicateTree+" --yes") // 0.8 gives up on its plans now and then
		s.together(s1.runs(reserveMost), s2.runs(reserveMost))
		s.hasAccess(s1, access)
		copies = s.sh(s2, listCopies)
	})
	s.step("upgrade", func() {
		w := s.write(export{"bound", "s1:/export/media", "/pub", "/tank/srv/media/pub"}, export{"other", "s1:/tank/other", "/pub", "/tank/other/pub"},
			export{"member", "s1:/tank/srv", "/docs/pub", "/tank/srv/docs/pub"})
		for _, dir := range []string{"released", "."} {
			s.until(s2, "cd "+dir+"; "+install) // the leader may not have heard of the upgrade before yet
			w.goOn()
			s.until(s1, "cd "+dir+"; "+install)
			w.goOn()
		}
		s.until(s1, "tarn check | grep pool_nearly_full")
		w.endWithLocks(s1)
		s.sh(client, unmountAll)
		s.hasAccess(s1, access)
	})
	s.step("stopped agent", func() {
		s.sh(s1, "systemctl stop tarn-agent; systemctl start tarn-agent")
		s.until(s1, "test -e /export/media/name")
		s.hasAccess(s1, access)
	})
	s.step("reboot", func() {
		s.until(s1, "tarn check | grep 'remove line 1 of /etc/exports'") // with that line, the NFS server would not start
		s.sh(s1, "sed -i 1d /etc/exports; exportfs -ra")
		s.do("reboot", string(s1))
		s.until(s1, "test -e /export/media/name")
		s.hasAccess(s1, access)
	})
	s.step("copies", func() {
		if now := s.sh(s2, listCopies); now != copies {
			s.t.Errorf("s2 had\n%s\nand has\n%s", copies, now)
		}
		s.sh(s1, "echo last >/export/media/pub/last")
		s.until(s1, "tarn promote srv --to s2 --yes")
		s.until(s2, "grep last /tank/srv/media/pub/last")
	})
}
