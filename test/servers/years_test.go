package servers

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// TestYears ages a pair by setting the clocks between boots. Then a block of an encrypted copy rots.
func TestYears(t *testing.T) {
	s := newSite(t, false)
	s.step("setup", func() {
		s.together(s1.boots(), s2.boots())
		s.together(s2.runs(install), s1.runs(install+`; zfs create tank/home
			echo some-words | zfs create -o encryption=on -o keyformat=passphrase -o pbkdf2iters=100000 tank/safe; head -c 1M /dev/urandom >/tank/safe/file`))
		s.pair("start/two-servers.md")
		s.sh(s1, "tarn replicate tank/home --to s2 --keep 730d:all; tarn replicate tank/safe --to s2 --backup")
		s.writeOnDay(0)
	})
	s.step("idle", s.measureIdleWrites)
	days := []int{0, 7, 365, 3468}
	for i, day := range days[1:] {
		s.step(fmt.Sprint("day ", day), func() {
			s.bootOnDay(day)
			s.writeOnDay(day)
			for _, earlier := range days[:i+2] {
				if check := fmt.Sprintf("cat /tank/home/.zfs/snapshot/*/day | grep -x %d", earlier); day-earlier < 730 {
					s.together(s1.runs(check), s2.runs(check))
				}
			}
		})
	}
	s.step("upkeep", s.followsWarnings)
	s.step("rot", s.mendsALockedCopy)
	s.step("pruning", s.prunesOldStates)
}

func (s *site) writeOnDay(day int) {
	s.sh(s1, fmt.Sprintf("echo %d >/tank/home/day; sync", day))
	s.until(s2, fmt.Sprintf("grep -x %d /tank/home/day", day))
}

// bootOnDay switches both servers off, and on again on a later day. s1 has to serve two minutes after its agent's start.
func (s *site) bootOnDay(day int) {
	s.together([]string{"halt", string(s1)}, []string{"halt", string(s2)})
	if err := os.WriteFile(filepath.Join(s.dir, "ahead"), fmt.Append(nil, day), 0o644); err != nil {
		s.t.Fatal(err)
	}
	s.together([]string{"on", string(s1)}, []string{"on", string(s2)})
	s.until(s1, "mountpoint /tank/home && test -w /tank/home/day")
	s.sh(s1, `up=$(cut -d. -f1 /proc/uptime); begun=$(($(systemctl show -P InactiveExitTimestampMonotonic tarn-agent) / 1000000))
		echo "FIGURE served at most $up s after power-on; the agent was started at $begun s"; test $((up - begun)) -lt 120
		journalctl -b -u tarn-agent | grep 'certificate renewed'`)
}

// measureIdleWrites logs the bytes that each server writes in three minutes without a change.
func (s *site) measureIdleWrites() {
	const script = `written() { sync -f /; awk '{print $7}' /sys/block/$1/stat; }; sleep 70; system=$(written vda); pool=$(written sda); sleep 180
		echo "FIGURE $(hostname) wrote $((512 * ($(written vda) - system))) bytes to its system disk, and $((512 * ($(written sda) - pool))) to its pool"`
	s.together(s1.runs(script), s2.runs(script))
}

// followsWarnings does as the problems of an old cluster say. It also lets the hour pass in which agents doubt their clocks.
func (s *site) followsWarnings() {
	s.says(s.until(s1, "tarn status | grep 'zpool scrub tank' && tarn status"), "tarn pki renew")
	const upkeep = "date -s 2hours; zpool scrub -w tank; tarn pki renew; systemctl restart tarn-controlplane tarn-agent"
	s.together(s1.runs(upkeep), s2.runs(upkeep))
	s.until(s1, "tarn check && tarn replica show safe/s2 | grep -i 'clean scrub  *20'")
}

// prunesOldStates makes as many states as always stay, so that the policy decides about the older ones.
func (s *site) prunesOldStates() {
	s.writeOnDay(3469)
	s.sh(s1, "for n in $(seq 16); do echo $n >/tank/home/n; sync; tarn replica resync home/s2 --wait; done")
	for _, m := range []machine{s1, s2} {
		s.until(m, `test "$(cat /tank/home/.zfs/snapshot/*/day | sort -nu | grep -vx 365 | xargs)" = '3468 3469'`) // that of day 365 was current until the last boot
	}
}

func (s *site) mendsALockedCopy() {
	s.sh(s2, `at=$(zdb -bbbbbL tank | grep -m1 'L0 ZFS plain file.* encrypted' | sed 's/.*DVA.0.=<0://; s/:.*//'); test -n "$at"
		dd if=/dev/urandom of=/dev/sda1 bs=512 count=8 seek=$((0x$at / 512 + 8192)) oflag=direct; zpool scrub -w tank; zpool status -v tank`)
	s.until(s1, "tarn status | grep 'zfs load-key'")
	s.says(s.sh(s1, "! tarn promote home --yes"), "cannot read")
	s.says(s.sh(s2, "! tarn doctor; echo some-words | zfs load-key tank/safe"), "cannot read")
	s.sh(s1, s.until(s1, "tarn status | grep -o 'tarn replica mend [a-z0-9/#-]*'"))
	s.until(s1, "tarn status | grep 'no replica is affected'")
	s.says(s.sh(s1, "tarn history safe; tarn replica divergent purge safe --reason rotten --yes --wait"), "were put aside")
	s.sh(s2, "zpool scrub -w tank; zpool scrub -w tank")
	s.sh(s2, s.until(s1, "tarn status | grep -o 'zpool clear tank'"))
	s.until(s1, "tarn check")
	want := s.sh(s1, "echo some-words | zfs load-key tank/safe; zfs mount tank/safe; md5sum </tank/safe/file")
	s.says(s.sh(s2, "echo some-words | zfs load-key tank/safe; tarn file restore /tank/safe/file --to /root; md5sum </root/file"), want)
}
