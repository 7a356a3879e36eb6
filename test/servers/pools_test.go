package servers

import "testing"

// TestPools has keys that change, a pool with another name, and a suspended pool. In the end its shares leave.
func TestPools(t *testing.T) {
	s := newSite(t, false)
	s.step("setup", func() {
		s.together(s1.boots(), client.boots("nopool"))
		s.sh(s1, install+`; zpool create usb /dev/disk/by-id/scsi-*disk1; tarn setup --pool tank --pool usb
			zfs create -o sharenfs=rw=@192.0.2.0/24 tank/plain; zfs create tank/home; chmod 1777 /tank/plain /tank/home`)
		s.longerLeases(s1)
		s.sh(s1, "tarn replicate tank/home --to s1#usb --allow 192.0.2.0/24")
	})
	s.step("renamed pool", func() {
		w := s.write(plain, share)
		s.sh(s1, `tarn pool eject usb; zpool import usb drawer; mount=$(grep ' /tank/home ' /proc/self/mountinfo); exec 3>/tank/home/held
			tarn setup --reclaim drawer --was usb 3>&-; echo line >&3; test "$mount" = "$(grep ' /tank/home ' /proc/self/mountinfo)"`)
		w.endWithLocks(s1)
		s.until(s1, "tarn replica list --share home | grep 'in_sync.*#drawer'")
	})
	s.step("suspended pool", func() {
		w := s.write(plain, share)
		s.sh(s1, "echo offline >/sys/block/sda/device/state")
		s.until(s1, "tarn status | grep 'zpool clear tank'")
		s.sh(s1, "echo running >/sys/block/sda/device/state; zpool clear tank")
		w.endWithLocks(s1)
		s.sh(s1, "zpool scrub -w tank; zpool scrub -w tank") // ZFS may have logged a read that failed meanwhile as damage
		s.until(s1, "tarn check")
	})
	s.step("changed key", s.changeKey)
	s.step("deletion", func() {
		s.sh(s1, "tarn replica delete $(zfs get -H -o value tarn:replica drawer/home) --yes --wait; tarn share delete home --yes --wait")
		s.until(s1, "zfs destroy -r tank/home")
		s.isStale("/mnt/share-3")
		s.isStale("/mnt/share-4.2")
	})
	s.step("leave", s.leaveWhileClientsWait)
}

// leaveWhileClientsWait gives the clients their error, and does not export the former owner's outdated dataset.
func (s *site) leaveWhileClientsWait() {
	dir := s.sh(s1, "zfs get -H -o value mountpoint drawer/vault")
	mount := "mount -t nfs -o hard,vers=3,retry=0,nosharecache s1:" + dir
	s.until(client, "mkdir -p /mnt/vault /mnt/new; "+mount+" /mnt/vault")
	s.sh(s1, "systemctl stop tarn-agent")
	s.sh(client, "! "+mount+" /mnt/new")
	s.says(s.sh(s1, "tarn setup --leave --yes"), "a read-only copy; its sharenfs and sharesmb stay off")
	s.isStale("/mnt/vault")
	s.sh(s1, "test $(zfs get -H -o value sharenfs,readonly tank/vault | paste -sd,) = off,on; ! exportfs -v | grep tarn-exports")
}

// changeKey promotes a copy that had loaded the key from before zfs change-key.
func (s *site) changeKey() {
	s.sh(s1, `head -c32 /dev/urandom >/root/key; zfs create -o encryption=on -o keyformat=raw -o keylocation=file:///root/key tank/vault
		zfs set sharenfs=rw=@192.0.2.0/24 tank/vault; echo one >/tank/vault/file`)
	plan := s.sh(s1, "tarn replicate tank/vault --to s1#drawer --allow 192.0.2.0/24")
	s.sh(s1, "tarn share set vault --property key=saved")
	s.says(plan, "it gets no quota", "tarn loads its key from file:///root/key", "keys are not copied")
	s.sh(s1, "test $(zfs get -Hp -o value refquota tank/vault) = 0; tarn share show vault | grep 'has no key'; zfs set keylocation=file:///root/key drawer/vault")
	s.until(s1, "zfs get -H -o value keystatus drawer/vault | grep -x available")
	s.sh(s1, `head -c32 /dev/urandom >/root/key; zfs change-key tank/vault; echo two >>/tank/vault/file
		tarn replica resync $(zfs get -H -o value tarn:replica drawer/vault) --wait`)
	s.until(s1, "tarn replica promote $(zfs get -H -o value tarn:replica drawer/vault) --wait"+slowStop)
	s.says(s.sh(s1, "cat $(zfs get -H -o value mountpoint drawer/vault)/file; journalctl -u tarn-agent | grep -o 'unloaded a key'"), "one\ntwo", "unloaded a key")
}
