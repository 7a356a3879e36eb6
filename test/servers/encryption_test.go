package servers

import (
	"errors"
	"os/exec"
	"path/filepath"
	"testing"

	"tarn/internal/testenv"
)

const (
	// secret is written only to encrypted datasets, and on the servers. public shows that the searches would find it.
	secret, public = "the-secret-marker", "the-public-marker"
	loadKey        = "zfs load-key tank </root/passphrase"
	passphrase     = "keyformat=passphrase"
	fewIterations  = "pbkdf2iters=100000"
)

// TestEncryptedPools moves a tree between two pools with different passphrases, on a network that is trusted with plain streams.
func TestEncryptedPools(t *testing.T) {
	s := newSite(t, false)
	s.step("setup", s.encryptedPools)
	s.step("replicate", s.replicateEncryptedTree)
	s.step("there and back", func() {
		w := s.write(movingMember)
		s.sh(s1, "tarn promote srv --to s2")
		w.goOn()
		s.sh(s1, "tarn promote srv --to s1; ! zfs list -t snapshot tank/srv | grep final") // an idle member costs no snapshot
		w.end(s1)
		s.importAnew(s2)
	})
	s.step("new child", func() {
		s.sh(s1, "zfs create tank/srv/bob; "+fill("/tank/srv/bob", secret))
		s.until(s2, "zfs list tank/srv/bob")
		s.importAnew(s2)
	})
	s.step("changed passphrase", func() {
		const change = "echo another-of-$HOSTNAME | tee /root/passphrase | zfs change-key -o " + fewIterations + " tank"
		s.together(s1.runs(change+"; "+fill("/tank/srv/bob", secret)), s2.runs(change))
		s.importAnew(s2)
	})
	s.step("late key", s.latePoolKeys)
	s.step("takeover", func() {
		s.do("cable", string(s1), "down")
		s.sh(s1, "echo "+secret+" >/tank/srv/lost; sync")
		s.until(s2, "tarn takeover --s1-is-off")
		s.do("cable", string(s1), "up")
	})
	s.step("divergence", func() {
		s.until(s2, "tarn replica divergent list srv | grep kept")
		s.sh(s1, "mount -t zfs -o ro,zfsutil $(zfs list -H -o name | grep divergent/ | head -1) /mnt; grep -c "+secret+" /mnt/lost; umount /mnt")
		s.importAnew(s1)
	})
	s.step("plain pool", s.copiesOnAPlainPool)
	s.step("markers", s.findMarkers)
}

// fill returns a script that writes a file which is large enough for a plain stream.
func fill(dir, marker string) string { return "yes " + marker + " | head -c 2M >" + dir + "/file" }

func (s *site) encryptedPools() {
	s.do("capture")
	s.together(s1.boots("nopool"), s2.boots("nopool"), client.boots("nopool"))
	const pools = `; echo passphrase-of-$HOSTNAME | tee /root/passphrase |
		zpool create -O compression=off -O encryption=on -O ` + passphrase + ` -O ` + fewIterations + ` tank /dev/disk/by-id/scsi-*disk0
		zpool create -O compression=off usb /dev/disk/by-id/scsi-*disk1`
	s.together(s1.runs(install+pools), s2.runs(install+pools))
	s.pair(twoServers)
	const plain = `printf '[stream]\nplain_networks = ["192.0.2.0/24"]\nplain_listen = "192.0.2.%s:7412"\n' ${HOSTNAME#s} >>/etc/tarn/agent.toml
		tarn setup --pool usb`
	s.together(s1.runs(plain), s2.runs(plain))
	s.serviceAddresses()
}

func (s *site) replicateEncryptedTree() {
	s.sh(s1, "zfs create -p tank/srv/ann; chmod 777 /tank/srv/ann; "+fill("/tank/srv", secret)+"; "+fill("/tank/srv/ann", secret))
	s.says(s.sh(s1, "! tarn replicate -r tank/srv --to s2#usb"), "s2#usb needs a pool that is encrypted", "--backup")
	s.says(s.sh(s1, replicateTree), "it inherits its pool's key")
	s.says(s.sh(s1, "! tarn replica create srv --to s1#usb"), "tarn:pool_encryption")
	s.sh(s1, "tarn -q share set srv --rpo 10m --address 192.0.2.201")
	s.until(client, "showmount -e 192.0.2.201")
}

// importAnew waits for the copy. Then both servers forget their keys, and read each dataset of the tree without tarn.
func (s *site) importAnew(copied machine) {
	s.until(s1, "tarn -q replica resync srv/"+string(copied)+" --wait")
	const script = `systemctl stop tarn-agent; zpool export tank; zpool import -N tank; ` + loadKey + `; zfs mount tank
		test $(zfs list -rH -o encryptionroot tank | uniq) = tank; zpool status tank | grep 'No known data errors'
		for d in $(zfs list -rH -o name tank | grep -E 'srv|divergent/'); do
			mount -t zfs -o ro,zfsutil $d /mnt; grep -c ` + secret + ` /mnt/file; umount /mnt
		done; systemctl start tarn-agent`
	s.together(s1.runs(script), s2.runs(script))
	s.until(s1, "tarn -q replica resync srv/"+string(copied)+" --wait")
}

func (s *site) latePoolKeys() {
	w := s.write(movingMember)
	s.together([]string{"reboot", string(s1)}, []string{"reboot", string(s2)})
	s.until(s1, "tarn status | grep 'zfs load-key tank'")
	s.sh(s1, loadKey)
	w.end(s1)
	s.says(s.sh(s1, "! tarn promote srv --to s2"), "is locked")
	s.sh(s2, loadKey)
	s.importAnew(s2)
}

// copiesOnAPlainPool makes the unencrypted copies that the request has to accept.
func (s *site) copiesOnAPlainPool() {
	s.sh(s2, printKey+" | zfs create -o encryption=on -o keyformat=hex usb/locked")
	s.sh(s1, "zfs create usb/docs; "+fill("/usb/docs", public))
	const below, plain = "tarn replicate usb/docs --to s2 --into usb/locked/docs", "tarn -q replica create pay --to s1#usb --wait"
	s.says(s.sh(s1, "! "+below), "UNENCRYPTED, although usb/locked")
	s.says(s.sh(s1, below+" --unencrypted"), "UNENCRYPTED, although usb/locked")
	s.sh(s1, "tarn -q share-type create two --replication-type dr; tarn -q share create pay --type two --size 1 --to s1#tank --wait")
	s.says(s.sh(s1, "! "+plain), "UNENCRYPTED, although the pool of its source")
	s.sh(s1, plain+" --unencrypted; ! tarn check | grep unencrypted")
	s.sh(s1, "for r in docs/s2 pay/s1#usb; do tarn -q replica set $r --property unencrypted=no; done")
	s.until(s1, "test $(tarn check | grep -c '^warning copy_unencrypted') = 2")
	s.sh(s1, "tarn check | sed -n '/unencrypted=/s/^ *next: //p' | sh -e >/dev/null; ! tarn check | grep unencrypted")
	s.sh(s2, "zpool sync")
}

func (s *site) findMarkers() {
	has := func(file, marker string) bool {
		err := exec.Command("grep", "-rqzF", marker, filepath.Join(s.dir, file)).Run()
		if exit, _ := errors.AsType[*exec.ExitError](err); err != nil && (exit == nil || exit.ExitCode() != 1) {
			s.t.Fatalf("search %s: %v", file, err)
		}
		return err == nil
	}
	for _, file := range []string{"s2/wire", "s2/disk1"} {
		if !has(file, public) {
			s.t.Errorf("%s lacks the data of the plain share", file)
		}
	}
	for _, file := range []string{"s1/wire", "s2/wire", "s1/root", "s2/root", "s1/disk0", "s2/disk0", "s1/disk1", "s2/disk1"} {
		if has(file, secret) {
			testenv.Broken(s.t, "%s has the data of the encrypted tree", file)
		}
	}
}
