package addresses

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"tarn/agent/privsep"
	"tarn/zfs"
)

// backupSite has a whole pool, $A, whose backup is $C on the other host. In its scripts tarn is the command.
type backupSite struct {
	*site
	pool, prelude string
}

// script runs a script, and shows its output as it comes.
func (s backupSite) script(text string) {
	s.t.Helper()
	s.trace(text)
	run := func(text string) error {
		cmd := exec.Command("sh", "-ec", s.prelude+text)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stdout
		return cmd.Run()
	}
	if err := run(text); err != nil {
		_ = run("grep -h 'level=WARN' " + s.Dir() + "/logs/agent*.log | tail -n 20; tarn status") // only for the log
		s.t.Fatalf("%v: %s", err, text)
	}
}

// until repeats a script for five minutes, since an idle source reads its key only now and then.
func (s backupSite) until(text string) {
	s.t.Helper()
	s.trace("until " + text)
	err := s.try("", s.prelude+text)
	for tick, end := time.Tick(3*time.Second), time.Now().Add(5*time.Minute); err != nil && (<-tick).Before(end); {
		err = s.try("", s.prelude+text)
	}
	s.must(err)
}

// udev makes the links to the devices of volumes, and returns the volumes.
func (s backupSite) udev() (volumes []string) {
	const getName = 0x8100127d // BLKZNAME
	s.must(os.RemoveAll("/dev/zvol"))
	devices, _ := filepath.Glob("/dev/zd*")
	for _, device := range devices {
		var name [256]byte
		f, err := os.Open(device)
		s.must(err)
		_, _, _ = unix.Syscall(unix.SYS_IOCTL, f.Fd(), getName, uintptr(unsafe.Pointer(&name)))
		volume := unix.ByteSliceToString(name[:])
		s.must(f.Close())
		s.must(os.MkdirAll(filepath.Dir(zfs.VolumeDevice(volume)), 0o755))
		s.must(os.Symlink(device, zfs.VolumeDevice(volume)))
		volumes = append(volumes, volume)
	}
	return volumes
}

// A pool with every kind of dataset is backed up by agents without root, changed, lost and recovered.
func TestKernelBackup(t *testing.T) {
	s := backupSite{site: newSite(t, "kernel", withHelper)}
	binary, err := os.Executable()
	s.must(err)
	s.pool = s.poolOf("agent1")
	s.prelude = "A=" + s.pool + " B=" + s.poolOf("agent2") + "; C=$B/copies/one V=/dev/zvol/$A/vm; tarn() { " + binary + ` "$@" --config ` + s.ClientConfig() + "; }; " +
		"root() { host=$1; shift; " + binary + ` "$@" --config ` + s.Dir() + "/config/$host.toml; }; " +
		`value() { zfs get -Hp -o value "$@"; }; refused() { want=$1; shift; if "$@" >/tmp/refusal 2>&1; then false; else cat /tmp/refusal; grep -qE "$want" /tmp/refusal; fi; }
		facts() { zfs get -rH -s local,received -t filesystem,volume -o name,property,value all $A/ROOT $A/data $A/safe $A/locked | grep -v tarn:; grep -E " $A/(ROOT|data|safe)" /proc/self/mountinfo; }
		`
	for _, step := range []func(backupSite){backupSite.begin, backupSite.refusals, backupSite.outages, backupSite.changesKey, backupSite.volumes, backupSite.comesBack} {
		step(s)
	}
}

func (s backupSite) begin() {
	s.script(`zfs create -o canmount=off -o mountpoint=none $A/ROOT; zfs create -o canmount=noauto -o mountpoint=/srv/os -o org.zfsbootmenu:active=on $A/ROOT/os
		zfs mount $A/ROOT/os; echo os >/srv/os/file; chmod 4755 /srv/os/file; zfs snapshot $A/ROOT/os@old; zfs clone -o canmount=noauto -o mountpoint=/ $A/ROOT/os@old $A/ROOT/old
		zfs create -o mountpoint=legacy $A/data; mkdir /srv/legacy; mount -t zfs $A/data /srv/legacy; echo legacy >/srv/legacy/file
		zfs create -o mountpoint=/srv/ro -o sharenfs=ro -o quota=64M $A/data/ro; echo ro >/srv/ro/file; zfs set readonly=on $A/data/ro
		for d in safe locked; do echo first-words | zfs create -o encryption=on -o keyformat=passphrase -o pbkdf2iters=100000 -o mountpoint=/srv/$d $A/$d; echo $d >/srv/$d/file; done
		zfs create $A/safe/heir; echo heir >/srv/safe/heir/file; zfs unmount -u $A/locked
		zfs create -o mountpoint=none -o quota=40M $A/vm; zfs create -s -V 4M $A/vm/disk; zfs create -s -V 4M $A/swap; facts >/tmp/facts
		setsid sh -c 'while :; do echo line; sleep 30; done' >/srv/os/log 2>&1 </dev/null & echo $! >/tmp/writer`)
	s.udev()
	s.script(`head -c 4194304 /dev/urandom >/tmp/disk; dd if=/tmp/disk of=$V/disk bs=1M conv=fsync
		refused 'with --backup' tarn replicate $A/vm/disk --from agent1 --to agent2 --yes
		backup="replicate -r $A --from agent1 --to agent2 --into $C --backup --name pool --exclude $A/swap --yes"
		refused "tarn allow-dataset --backup -r $A" tarn $backup
		root agent1 allow-dataset --backup -r $A; tarn $backup; tarn share show pool | grep -E '^rpo +15m'; tarn -q share set pool --rpo 40s; tarn list; tarn status
		zfs list -rH -o name $A | grep -vE "^$A/(tarn|swap)" | sed "s|^$A||" >/tmp/names; zfs list -rH -o name $C | sed "s|^$C||" | diff /tmp/names -`)
	s.isInert()
}

// isInert requires that the copy has no mount, key or device, and that the source is as it was.
func (s backupSite) isInert() {
	s.t.Helper()
	s.script(`zfs mount -a; test -z "$(grep "^$C" /proc/mounts)"; test -z "$(value -r -t filesystem keystatus $C | grep -x available)"`)
	for _, volume := range s.udev() {
		if !strings.HasPrefix(volume, s.pool+"/") {
			s.t.Errorf("volume %s has a device", volume)
		}
	}
}

func (s backupSite) refusals() {
	s.script(`refused 'tarn recover pool --from agent2' tarn promote pool --yes
		refused 'tarn recover .* --from agent2' tarn group promote pool --to agent2
		refused 'tarn recover .* --at TIME' tarn share revert pool/data --at now --yes
		refused 'tarn share create NAME --from' tarn access allow pool 10.0.0.0/8
		refused 'tarn file device' tarn share create old --from pool/vm/disk --at now
		refused "zfs load-key $C/safe" tarn share create old --from pool/safe --at now
		zfs snapshot $A/safe/heir@own`)
	helper := privsep.Client{Socket: "/run/agent1.sock"}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	s.must(err)
	defer null.Close()
	for line, want := range map[string]string{
		"send -w $/safe/heir@own": "", "send $/safe/heir@own": "only raw", "send -c $/safe/heir@own": "only raw", "mount $/ROOT/old": "refuse", "unmount $/data/ro": "refuse",
		"receive -u $/data": "refuse", "set readonly=on $/data": "refuse", "set tarn:exclude=on $/data": "refuse", "rollback $/safe/heir@own": "refuse", "destroy $/ROOT/old": "refuse",
	} {
		p, err := helper.Launch("zfs", strings.Fields(strings.ReplaceAll(line, "$", s.pool)), null, null, null)
		if err == nil {
			err = p.Wait()
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			s.t.Errorf("the helper's answer to zfs %s is %v, want %q", line, err, want)
		}
	}
}

// outages cuts the source's host off for longer than a lease, and kills its agent. A state is marked meanwhile.
func (s backupSite) outages() {
	s.sh("", "ip link set agent1-% down")
	s.says("status", "a backup, has got no new states.*tarn recover pool --from agent2")
	s.must(s.Kill(s.t.Context(), "agent1"))
	s.script(`echo marked >/srv/legacy/file; root agent1 mark pool; echo later >/srv/legacy/file; kill -0 $(cat /tmp/writer); facts | diff /tmp/facts -
		test $(zfs list -rHp -t snapshot -o name,createtxg $A | grep @consistent | cut -f2 | uniq | wc -l) = 1; kill $(cat /run/agent1-helper.pid)`)
	s.sh("", "ip link set agent1-% up")
	s.must(s.Start("agent1"))
	s.until(`test $(zfs list -rH -t snapshot -o name $C | grep -c @consistent) = $(wc -l </tmp/names)`)
	s.script(`tarn -q replica resync pool/agent2 --wait; facts | diff /tmp/facts -
		tarn file restore /$C/data/file --consistent --to /tmp/marked; grep marked /tmp/marked
		tarn -q share create old --from pool/data --at now --consistent --wait; grep marked $(tarn share show old | grep -o "/srv/$B/[^ ]*" | head -1)/file; tarn share delete old --yes --wait
		echo first-words | zfs load-key -L prompt $C/safe; tarn -q share create old --from pool/safe --at now --wait; grep safe $(tarn share show old | grep -o "/srv/$B/[^ ]*" | head -1)/file
		refused 'gets no copy' tarn replica create old; tarn share delete old --yes --wait; zfs unload-key $C/safe`)
}

// changesKey changes the passphrase of a tree to which nothing is written.
func (s backupSite) changesKey() {
	s.script(`echo second-words | zfs change-key -o pbkdf2iters=100000 $A/safe; facts >/tmp/facts`)
	s.until(`for d in safe safe/heir; do echo second-words | zfs load-key -n -L prompt $C/$d; done`)
}

// volumes has a buffered write, a new size, a thick volume without room, zfs promote, a rollback and zfs destroy.
func (s backupSite) volumes() {
	s.script(`zfs set volsize=6M $A/vm/disk; head -c 6291456 /dev/urandom >/tmp/disk
		setsid sh -c "exec 3<>$V/disk; cat /tmp/disk >&3; touch /tmp/written; exec sleep 9999" >/dev/null 2>&1 </dev/null & echo $! >/tmp/guest
		until [ -e /tmp/written ]; do sleep 0.2; done`)
	s.until(`test $(value volsize $C/vm/disk) = 6291456; test $(value referenced $C/vm/disk) -gt 6291456`)
	s.script(`tarn -q replica resync pool/agent2 --wait; tarn file device $C/vm/disk`)
	s.udev()
	s.script(`cmp /tmp/disk /dev/zvol/$B/tarn-device-*; zfs destroy $(zfs list -H -o name | grep tarn-device); kill $(cat /tmp/guest)
		zfs create -V 12M $A/vm/thick; zfs snapshot $A/vm/disk@base; zfs clone $A/vm/disk@base $A/vm/twin`)
	s.until("zfs list $C/vm/thick $C/vm/twin")
	s.udev()
	s.script("zfs set quota=$(($(value used $A/vm) + 2000000)) $A/vm; head -c 8388608 /dev/urandom | dd of=$V/thick bs=1M conv=fsync; echo other-text >/srv/os/file")
	s.says("status", "volume .*/vm/thick gets no snapshot.*refreservation=none")
	s.until("zfs send $(zfs list -H -t snapshot -o name -s createtxg $C/ROOT/os | tail -1) | grep -a other-text")
	s.script(`zfs set quota=none $A/vm; tarn -q replica resync pool/agent2 --wait; zfs promote $A/vm/twin
		zfs snapshot $A/vm/disk@good; echo bad | dd of=$V/disk conv=fsync; tarn -q replica resync pool/agent2 --wait
		zfs rollback -r $A/vm/disk@good; printf good | dd of=/tmp/disk conv=notrunc; printf good | dd of=$V/disk conv=fsync; cat $V/thick >/tmp/thick; zfs destroy -r $A/vm/thick`)
	s.until("! zfs list $C/vm/thick")
	s.script("tarn -q replica resync pool/agent2 --wait; tarn recover $A/vm/thick --from agent2 --to agent1 --into $A/thick --yes --timeout 15m >/tmp/steps; cat /tmp/steps; bash -e /tmp/steps")
	s.until("test $(ls /dev/zd* | wc -l) = 4")
	s.udev()
	s.script("cmp /tmp/thick /dev/zvol/$A/thick; zfs set tarn:exclude=on $A/thick; facts | diff /tmp/facts -")
	s.isInert()
}

// comesBack recovers the tree beside its source, ends the backup, and puts the recovered datasets in the place of the originals.
func (s backupSite) comesBack() {
	s.script(`zfs create -o tarn:exclude=on -o canmount=off $A/new; cp /proc/mounts /tmp/mounts
		tarn recover pool/data --from agent2 --to agent1 --into $A/new/marked --consistent --yes --timeout 15m
		tarn recover $A --from agent2 --to agent1 --into $A/new/all --yes --timeout 15m >/tmp/steps; cat /tmp/steps; zfs mount -a; diff /tmp/mounts /proc/mounts
		tarn replica unmanage pool/agent2 --wait; tarn share unmanage pool --wait; facts | diff /tmp/facts -; kill $(cat /tmp/writer)
		test -z "$(zfs get -rH -t filesystem,volume -s local -o property all $A/data $A/vm $A/new/all | grep tarn: | grep -v tarn:recorded)"`)
	s.until("umount /srv/legacy || true; for d in ROOT data safe locked vm; do ! zfs list $A/$d || zfs destroy -R $A/$d; done")
	s.script(`printf 'first-words\nsecond-words\n' | bash -e /tmp/steps`)
	s.reboot(s.pool, s.poolOf("agent2"))
	s.isInert()
	s.script(`N=$A/new/all; echo second-words | zfs load-key $N/safe; echo first-words | zfs load-key $N/locked; zfs mount -a; zfs mount $N/ROOT/os; mount -t zfs $N/data /srv/legacy
		grep safe /srv/safe/file; grep heir /srv/safe/heir/file; grep locked /srv/locked/file; grep later /srv/legacy/file; grep other /srv/os/file; grep ro /srv/ro/file
		test -u /srv/os/file; touch /srv/os/new; zfs list $N/ROOT/os@old; cmp /tmp/disk /dev/zvol/$N/vm/disk
		grep -v '^[0-9]' /tmp/facts | grep -vxF "$(zfs get -rH -t filesystem,volume -o name,property,value all $N | sed "s|^$N|$A|")" >/tmp/lost || true; cat /tmp/lost; test ! -s /tmp/lost
		zfs set mountpoint=/srv/marked $A/new/marked; zfs mount $A/new/marked; grep marked /srv/marked/file`)
}
