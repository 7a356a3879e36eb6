package deploy

import (
	"strings"

	"tarn/internal/testenv"
)

// keptHistory takes a tree through the slips and shortages that must not cost its history.
func keptHistory(s *site, s1, s2 *server) {
	s1.sh("zfs create tank/users; zfs create -o quota=100M tank/users/ann; zfs create tank/users/bob")
	s.says(s1.sh("tarn replicate -r tank/users --to s2 --timeout 4m 2>&1"), "the quota of tank/users/ann", "refquota")
	s1.sh("tarn share set users --rpo 4s")
	const states = "zfs list -H -r -t snapshot -o name tank/users/bob | sort"
	s1.until("for i in 1 2 3 4 5; do date +%N >/tank/users/bob/f; sync; sleep 1; done; test $(" + states + " | wc -l) -ge 22")
	s1.sh(states + " >/root/states")
	kept := func(after string) {
		if gone := s1.sh(states + " | comm -13 - /root/states"); strings.TrimSpace(gone) != "" {
			testenv.Broken(s.t.T, "%s has destroyed %s", after, gone)
		}
	}

	s1.refuses("script -qec 'tarn share set users --keep none' /dev/null </dev/null", "Type yes")
	s.says(s1.sh("tarn share set users --keep none 2>&1"), "This policy removes", "one more day")
	s1.until("tarn share show users | grep 'to be removed then'")
	kept("a shorter policy")
	s1.sh("tarn share set users --keep 15m:all,2h:5m,48h:1h,30d:1d")

	s1.sh("for i in $(seq 12); do dd if=/dev/urandom of=/tank/users/ann/db bs=1M count=8 conv=notrunc,fsync status=none; sleep 3; done")
	s1.until("tarn message list -o json | grep 'A quota that counts snapshots'")

	s1.sh("tarn replica unmanage users/s2 --wait && tarn share unmanage users --wait")
	s2.sh("tarn allow-dataset -r tank/users /tank/users")
	s1.sh("tarn replicate -r tank/users --to s2 --timeout 4m")
	kept("a second adoption")
	s.says(s1.sh("tarn share set users --keep none; tarn share set users --now 2>&1"), "at once")
	s1.until("test $(" + states + " | wc -l) -le 18")

	s1.sh("zfs create tank/pics; echo one >/tank/pics/f")
	s2.sh("zfs create -o quota=20M -o canmount=off tank/small")
	// The short RPO comes last. A copy that falls behind while the file is written gets only the newest state, without a message.
	s1.sh("tarn replicate tank/pics --to s2 --into tank/small/pics --timeout 4m; head -c 40M /dev/urandom >/tank/pics/large; sync; tarn share set pics --rpo 4s")
	s1.until("tarn replica show pics/s2 | grep -i quota")
	s1.sh("rm /tank/pics/large; echo two >/tank/pics/f; sync")
	s2.until("grep two /tank/pics/f")
	s1.until("tarn message list -o json | grep 'that the copy skipped'")
}

// leaving lets the active server leave a cluster that fails over by itself.
func leaving(s *site, s1, s2 *server) {
	w := s.add("w", 3, false)
	s2.types("tarn setup --invite")
	w.types("tarn setup --join TOKEN --witness")
	w.types("tarn share set home --auto-failover 5m")
	w.until("tarn share show home -o json >/tmp/share && ! grep -E 'ON_ISOLATION_(SERVE|ENDING)' /tmp/share")
	s.says(s1.types("tarn setup --leave"), "share home ends in the cluster", "tarn promote home")
	s1.sh("touch /tank/home/mine; ! zfs get -rH -s local org.openzfs.systemd:ignore tank | grep .")
	s2.until("tarn host list | grep 's1.* down ' && tarn host orphans list | grep tank/backup")
	if _, err := s2.try("sh", "-c", "tarn share show home || { mountpoint /tank/home && touch /tank/home/mine; }"); err == nil {
		testenv.Broken(s.t.T, "the share goes on at s2, and s1 takes writes")
	}
	s2.sh("tarn host remove s1 --yes")
}
