package deploy

// localAccounts tries an account of each server on a share that tarn creates, and on datasets in private directories.
func localAccounts(s *site, s1, s2 *server) {
	const stranger, colleague = "setpriv --reuid 1001 --regid 1001 --clear-groups ", "setpriv --reuid 1002 --regid 2000 --clear-groups "
	s1.sh("tarn share create web --size 1 --zone s1 --wait; tarn replica create web --to s2 --wait; tarn access allow web 192.0.2.100 --wait")
	for _, v := range []*server{s1, s2} {
		v.until("mountpoint /tank/tarn/$(tarn -q replica show web/" + v.name + ")")
		v.refuses(stranger+"ls /tank/tarn/$(tarn -q replica show web/"+v.name+")", "Permission denied")
	}
	s1.takesWrites("/tank/tarn/" + s1.sh("tarn -q replica show web/s1 | tr -d '\\n'"))
	s1.sh("tarn promote web --to s2")

	s1.sh(`for d in ann/docs team/plans bob/mail; do zfs create -p tank/$d; echo secret >/tank/$d/file; done
		chmod 700 /tank/ann /tank/bob; chgrp 2000 /tank/team; chmod 750 /tank/team`)
	s2.sh("zfs create tank/bob")
	for _, d := range []string{"ann/docs", "team/plans", "bob/mail"} {
		s.says(s1.sh("tarn replicate tank/"+d+" --to s2"), "keeps other accounts out")
	}
	s2.until("grep secret /tank/ann/docs/file && " + colleague + "grep secret /tank/team/plans/file")
	for _, d := range []string{"ann/docs", "team/plans"} {
		s2.refuses(stranger+"cat /tank/"+d+"/file", "Permission denied")
	}

	// tarn does not close a directory that has another use.
	s2.until("tarn status | grep -F 'chmod go= /tank/bob' && " + unmounted("/tank/bob/mail"))
	s2.refuses(stranger+"cat /tank/bob/mail/file", "file")
	s1.refuses("tarn promote mail --to s2 --dry-run", "local accounts would reach it")
	s1.refuses("tarn promote mail --to s2", "local accounts would reach it")
	s1.refuses("tarn promote mail --to s2 --force --reason test --yes", "local accounts would reach it")
	s1.until("touch /tank/bob/mail/still")
	s2.sh("chmod go= /tank/bob")
	s2.until("grep secret /tank/bob/mail/file && tarn check")
	s2.sh("tarn promote mail --to s2; tarn promote plans --to s2")
	s1.until("grep secret /tank/team/plans/file && tarn check")

	// A recovery keeps them out of a share that tarn has created, and of a member below a closed one.
	s1.sh(`zfs create -p tank/users/eve/keys; echo secret >/tank/users/eve/keys/file; chmod 700 /tank/users/eve
		tarn replicate -r tank/users --to s2`)
	s2.until("zfs get -H -o value tarn:enclosure tank/users/eve/keys | grep -x /tank/users/eve")
	recoversPrivately := func(v *server, copied, name string) {
		recovery, private := "tarn recover "+copied+" --into tank/"+name, "/tank/"+name+"-private/"+name
		v.refuses(recovery+" --timeout 1s", "the same command goes on waiting")
		v.until("tarn status | grep 'keeps accounts away.*/tank/" + name + "'")
		v.sh(unmounted("/tank/"+name) + "; tarn status | grep -o 'install -d [^`]*' | head -1 | sh -e; " + recovery + " --timeout 3m")
		v.sh("mountpoint " + private)
		v.refuses(stranger+"ls "+private, "Permission denied")
		v.sh("tarn share unmanage " + name + " --wait")
	}
	recoversPrivately(s2, "web --from s1", "site")
	recoversPrivately(s1, "users/eve/keys --from s2", "keys")

	// A directory that is closed later counts too, as does one that an earlier release has left open.
	s1.sh("chmod 700 /tank")
	s2.sh("chmod 755 /tank/tarn; systemctl restart tarn-agent")
	s2.until("tarn status | grep -F 'chmod go= /tank' && tarn status | grep -F 'chmod 710 /tank/tarn' && " + unmounted("/tank/home"))
	s2.sh("sed -i '1i local_access = true' /etc/tarn/agent.toml; systemctl restart tarn-agent")
	s2.until("! " + unmounted("/tank/home") + " && tarn check")

	// A tree whose recovery waits stays unmounted when its host leaves.
	s1.sh(`chmod 755 /tank; zfs create -p tank/ann/work/old; echo secret >/tank/ann/work/old/file; tarn replicate -r tank/ann/work --to s2`)
	s1.refuses("tarn recover work --from s2 --into tank/open --timeout 1s", "the same command goes on waiting")
	s1.until("tarn status | grep 'because local accounts would get in' && zfs list tank/open/old")
	s1.sh("tarn setup --leave --yes; zfs mount -a")
	s1.sh(unmounted("/tank/open") + " && " + unmounted("/tank/open/old"))
}

// takeoverByAnOpenCopy loses the server on which a directory keeps accounts out, and follows the advice.
func takeoverByAnOpenCopy(s *site, s1, s2 *server) {
	s1.sh("zfs create -p tank/bob/mail; echo secret >/tank/bob/mail/file; chmod 700 /tank/bob")
	s2.sh("zfs create tank/bob")
	s1.sh("tarn replicate tank/bob/mail --to s2")
	s2.until("tarn status | grep -F 'chmod go= /tank/bob'")
	s1.off()
	s2.until("tarn takeover --s1-is-off --yes 2>&1 | tee /root/said; grep 'mail: s2: local accounts would reach it' /root/said")
	s2.takesWrites("/tank/home")
	advised := s2.sh("grep -o 'tarn promote [^`]*' /root/said | tail -1 | tr -d '\\n'")
	s.says(s2.sh(advised+" --yes --no-wait 2>&1"), "NOT SERVED", "whom /tank/bob keeps out")
	s2.until("tarn status | grep 'does not mount it.*chmod go= /tank/bob'")
	s2.sh(unmounted("/tank/bob/mail") + "; chmod go= /tank/bob")
	s2.until("grep secret /tank/bob/mail/file && touch /tank/bob/mail/new")
}

// unmounted is a command that asks ZFS, since the cover of a mountpoint is a mount, too.
func unmounted(dir string) string {
	return "zfs list -H -o mountpoint,mounted | grep -x '" + dir + ".no'"
}
