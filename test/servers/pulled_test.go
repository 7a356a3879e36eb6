package servers

import "testing"

const offsitePage = "use/offsite.md"

// TestPulledCopy moves the copies that syncoid has pulled to s2 into tarn: a tree, and a backup with a volume and a raw
// dataset. Root on s1 then tries to destroy them. The hold time is ten seconds, so that it protects nothing.
func TestPulledCopy(t *testing.T) {
	s := newSite(t, false)
	const oldest = "zfs list -H -t snapshot -o name -r tank | grep -c @last-year"
	s.step("pull", s.pullTwice)
	s.step("take", func() {
		s.sh(s1, "tarn setup --pool tank >/dev/null; tarn setup --invite --offsite")
		s.types(s2, offsitePage, "tarn setup --join TOKEN --pool tank")
		s.sh(s2, `sed -i '/^hold = /d; s/^\[offsite\]/&\nhold = "10s"/' /etc/tarn/agent.toml; systemctl restart tarn-agent`)
		s.says(s.types(s2, offsitePage, "tarn offsite take -r tank/backup/srv"), "tank/backup/srv/web to tank/tarn/.offered/")
		s.sh(s2, "tarn offsite take -r tank/backup/vm --yes")
		s.until(s1, "tarn host list | grep 's2 .* up'")
		s.says(s.sh(s1, "zfs create tank/srv/new; tarn replicate -r tank/srv --to s2 --yes"), "tank/srv/web from tank/backup/srv/web", "sent whole", "tank/srv/new")
		s.says(s.sh(s1, "tarn replicate -r tank/vm --to s2 --backup --yes"), "tank/vm/disk from tank/backup/vm/disk", "tank/vm/safe from tank/backup/vm/safe")
		s.sh(s2, `test -z "$(zfs list -H -r tank/tarn/.offered | tail -n +2)"; test $(`+oldest+`) = 5; tarn offsite list`)
	})
	s.step("neighbours", s.besideOtherTools)
	s.step("attack", func() {
		s.sh(s1, `tarn recover srv --from s2 --into tank/back --at "$(cat /root/then)" --yes; grep -x old /tank/back/web/file`)
		s.attack("srv")
		s.attack("vm")
		s.until(s2, "test $(journalctl -u tarn-agent | grep -c 'before `tarn offsite take`') -ge 5")
		s.sh(s2, "test $("+oldest+") = 5")
	})
	s.step("loss", func() {
		then := s.sh(s1, "cat /root/then")
		s.do("off", string(s1))
		s.sh(s2, "tarn offsite list; tarn offsite mount srv /mnt/srv --at '"+then+"'; grep -x old /mnt/srv/web/file")
	})
}

// pullTwice leaves s2 with the snapshot last-year, which s1 no longer has.
func (s *site) pullTwice() {
	const pull = `syncoid -r --quiet --sshoption=StrictHostKeyChecking=no root@s1:tank/srv tank/backup/srv
		syncoid -r --quiet --sendoptions=w --recvoptions=u root@s1:tank/vm tank/backup/vm`
	s.together(s1.boots(), s2.boots())
	key := s.sh(s2, `ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub`)
	s.together(s2.runs(install+"; zfs create tank/backup"), s1.runs(install+`; zfs create -p tank/srv/web; zfs create tank/vm; zfs create -s -V 4M tank/vm/disk
		echo some-words | zfs create -o encryption=on -o keyformat=passphrase -o pbkdf2iters=100000 tank/vm/safe
		echo old >/tank/srv/web/file; zfs snapshot -r tank/srv@last-year tank/vm@last-year; sleep 2; date '+%F %T' >/root/then; sleep 2
		echo new >/tank/srv/web/file; mkdir -p /root/.ssh; echo '`+key+"' >/root/.ssh/authorized_keys; systemctl start ssh"))
	s.sh(s2, pull)
	s.sh(s1, "zfs destroy -r tank/srv@last-year; zfs destroy -r tank/vm@last-year; echo more >/tank/vm/safe/file")
	s.sh(s2, pull)
}

// attack tries each command that shortens or deletes the copy of a share. Some are refused.
func (s *site) attack(share string) {
	s.sh(s1, `set +e; s=`+share+`; tarn replica set $s/s2 --keep 1m:all,claim:last,claim:syncoid --now --yes; tarn share set $s --keep none --now --yes
		tarn snapshot create $s first --at "$(cat /root/then)"; tarn snapshot delete $s/first --yes
		tarn share revert $s --at '2m ago' --yes --wait --timeout 2m; tarn replica resync $s/s2 --wait --timeout 2m
		tarn replica divergent purge $s --reason attack --yes; sleep 30; tarn replica delete $s/s2 --yes; sleep 30
		for id in $(tarn host orphans list -q); do tarn host orphans purge $id --reason attack --yes; done; true`)
}

// besideOtherTools backs up a dataset that syncoid receives into, and prunes a share as zrepl does.
func (s *site) besideOtherTools() {
	const receive = "date +%N >/tank/laptop/file; syncoid --quiet --recvoptions=u tank/laptop tank/incoming 2>&1 | tee /run/said; test ! -s /run/said"
	s.sh(s1, "zfs create tank/laptop; "+receive+"; tarn replicate tank/incoming --to s2 --backup --yes; tarn share set incoming --rpo 10s")
	for range 4 {
		s.sh(s1, receive+"; tarn replica resync incoming/s2 --wait")
	}
	s.sh(s1, `test -z "$(tarn replica divergent list incoming -q)"; test $(zfs list -H -t snapshot -o name tank/incoming | grep -c syncoid_) = 1`)

	const write = "date +%N >/tank/srv/web/file; tarn replica resync srv/s2 --wait"
	s.sh(s1, "tarn replica set srv/s2 --keep 1d:all --yes; zfs snapshot -r tank/srv@zrepl_1; "+write+"; "+write+`
		zfs snapshot -r tank/srv@zrepl_2; zfs list -rH -t snapshot -o name tank/srv | grep @tarn | xargs -n 1 zfs destroy; `+write)
	s.until(s1, "tarn status | grep \"another program destroys tarn's snapshots\"")
	s.sh(s1, "tarn replica divergent list srv; tarn history srv")
}
