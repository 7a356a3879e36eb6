package deploy

import "strings"

// waysOut adds a pool, survives a witness that never joins, and leaves tarn in each way.
func waysOut(s *site, s1, s2 *server) {
	s2.sh("truncate -s 8G /root/usb.img; zpool create usb /root/usb.img; truncate -s 256M /root/tiny.img; zpool create tiny /root/tiny.img")
	s2.refuses("tarn setup --pool ubs", "no pool ubs")
	s2.types("tarn setup --pool usb")
	s2.sh("tarn setup --pool tiny")
	s1.until("tarn pool list | grep tiny")
	s1.sh("zfs create tank/mail; echo letter >/tank/mail/f")
	types := s1.sh("tarn share-type list -q")
	s.says(s1.sh("exec 3</tank/mail/f; tarn replicate tank/mail --to s2#usb --dry-run"), "with its files open", "sent to s2#usb", "dataset usb/mail")
	s1.refuses("tarn replicate tank/mail --to s2#tiny --dry-run", "and needs 1 GiB")
	if now := s1.sh("tarn share-type list -q; ! tarn share show mail 2>/dev/null"); now != types {
		s.t.Errorf("a dry run has changed the share types from %q to %q", types, now)
	}
	s1.types("tarn replicate tank/mail --to s2#usb")
	s.says(s1.sh("tarn replica show mail/s2#usb"), "#usb")
	s.says(s1.until("tarn check"), "TARN OK - 2 shares")

	s1.types("tarn replica unmanage home/s2 --wait")
	s1.refuses("tarn check", "has no copy")
	s1.types("tarn share unmanage home --wait")
	s1.sh("grep old /tank/home/old; touch /tank/home/mine")
	s1.sh("tarn replicate tank/home --to s2#usb --copy none") // a copy that tarn makes
	s1.sh("tarn replica unmanage home/s2 --wait --timeout 60s && tarn share unmanage home --wait --timeout 60s")

	s1.sh("tarn share create made --type replicated --size 1 --zone s1 --wait && tarn replica create made --to s2#tank --wait")
	made := strings.TrimSpace(s1.sh("tarn -q replica show made/active"))

	w := s.add("w", 9, false)
	w.sh("nft 'table inet f { chain i { type filter hook input priority 0; iif eth0 tcp dport 7400 drop; }; }'")
	s1.types("tarn setup --invite")
	w.sh("tarn setup --witness --join " + s.token + " >/root/log 2>&1 & echo $! >/root/pid")
	s2.until("test $(tarn operator raft list -q | wc -l) = 3")
	w.sh("kill $(cat /root/pid)")
	w.until("! kill -0 $(cat /root/pid)")
	w.off()
	s1.sh("zfs snapshot tank@last") // zfs-fuse forgets what was only synced
	s1.off()
	s.says(s2.until("timeout 15 tarn share list 2>&1 | grep -A9 'may be stale'"), "mail")
	s2.refuses("timeout 10 tarn check", "TARN CRITICAL")
	s2.types("tarn takeover --s1-is-off")

	// On s2 the package is removed first. s1 gets its dataset back without a cluster.
	s2.sh("grep letter /tank/mail/f; echo reply >/tank/mail/f")
	s.says(s2.sh("dpkg --remove tarn 2>&1 | tee /root/said"), "WARNING", "tarn setup --leave")
	s2.sh("grep '^  zfs' /root/said | sh -e; grep reply /tank/mail/f")
	s1.on()
	s.says(s1.types("tarn setup --leave"), "tank/mail stays at /tank/mail")
	s1.sh("tarn setup --leave")
	if out := s1.types("dpkg --purge tarn"); strings.Contains(out, "WARNING") {
		s.t.Errorf("after leaving, the purge warns: %s", out)
	}
	s1.sh("grep letter /tank/mail/f; touch /tank/mail/mine; zfs get -H canmount tank/mail | grep -w on")
	s1.sh("touch /tank/tarn/" + made + "/mine")
}
