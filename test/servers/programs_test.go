package servers

import (
	"strings"
	"testing"

	"tarn/internal/testenv"
)

const fromSyncoid = "start/from-syncoid.md"

// slowStop gives an emulated server more than the usual minute to stop a share.
const slowStop = " --quiesce-wait-time 10m"

// TestTree follows docs/start/from-syncoid.md with a tree that has a database, a volume and an excluded dataset.
func TestTree(t *testing.T) {
	s := newSite(t, false)
	s.step("install", s.installWithSSH)
	s.step("setup", s.fromSyncoid)
	s.step("database", s.bindDatabase)
	s.step("promotion", func() {
		s.sql(s1, "create table notes (note text); insert into notes values ('good')")
		s.sh(s1, "zpool scrub tank; tarn group promote srv --to s2 --wait"+slowStop)
		s.has(s2, "good")
		s.sh(s1, "zfs get -H -o value readonly tank/srv | grep -x on; "+writeUncopied)
		s.sh(s1, "zfs get -H -o value setuid,devices tank/srv/cache | uniq | grep -x on")
	})
	s.step("revert", func() {
		s.sh(s2, "tarn replica resync srv/s1 --wait; sleep 1")
		at := s.sh(s2, "date -u +%FT%TZ; sleep 2")
		s.sql(s2, "update notes set note = 'bad'")
		s.sh(s2, "tarn -q share revert srv --to "+at+" --wait")
		s.has(s2, "good")
		s.until(s2, "test $(tarn group show srv | grep -c ' yes .*s1 in_sync') = 3")
		s.sh(s1, writeUncopied)
	})
	s.step("leave", s.leaveAtOnce)
}

const writeUncopied = "dd if=/dev/zero of=/dev/zvol/tank/srv/vm bs=4k count=1 oflag=direct status=none; mountpoint /var/cache/srv; touch /var/cache/srv/file"

func (s *site) installWithSSH() {
	s.together(s1.boots(), s2.boots())
	key := s.sh(s1, `ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub`)
	s.together(
		s1.runs(install+`; for d in "" /web /db; do zfs create tank/srv$d; done; chown postgres: /tank/srv/db
			cp -a /var/lib/postgresql/17/main /tank/srv/db; zfs snapshot -r tank/srv@autosnap_daily`),
		s2.runs(install+"; zfs create tank/backup; mkdir -p /root/.ssh; echo '"+key+"' >/root/.ssh/authorized_keys; systemctl start ssh"))
}

func (s *site) fromSyncoid() {
	s.sh(s1, `syncoid -r --quiet --no-sync-snap --sshoption=StrictHostKeyChecking=no tank/srv root@s2:tank/backup/srv
		zfs create -s -V 32M -o tarn:exclude=on tank/srv/vm; zfs create -o tarn:exclude=on -o mountpoint=/var/cache/srv tank/srv/cache`)
	s.pair(fromSyncoid)
	s.longerLeases(s1, s2)
	s.types(s2, fromSyncoid, "tarn allow-dataset -r tank/backup/srv /tank/srv")
	s.says(s.types(s1, fromSyncoid, "tarn replicate -r tank/srv --to s2 --into tank/backup/srv"), "its group gets 2 members", "tank/backup/srv on s2 becomes its copy")
	if strings.Contains(s.sh(s1, "tarn replica divergent list srv"), "tank/") {
		s.types(s1, fromSyncoid, "tarn replica divergent purge srv --reason 'only mounted' --wait", "srv")
	}
	s.until(s1, "tarn check")
}

func (s *site) bindDatabase() {
	const bind = `d=/etc/systemd/system/postgresql@17-main.service.d; mkdir -p $d
		printf '[Unit]\nBindsTo=tarn-share@srv.target\nAfter=tarn-share@srv.target\n' >$d/tarn.conf
		echo "data_directory = '/tank/srv/db/main'" >>/etc/postgresql/17/main/postgresql.conf; echo manual >/etc/postgresql/17/main/start.conf
		systemctl add-wants tarn-share@srv.target postgresql@17-main.service`
	s.together(s1.runs(bind+"; systemctl start postgresql@17-main"), s2.runs(bind))
}

func (s *site) sql(m machine, statement string) string {
	s.t.Helper()
	return s.until(m, `runuser -u postgres -- psql -qAtc "`+statement+`"`)
}

func (s *site) has(m machine, note string) {
	s.t.Helper()
	if got := s.sql(m, "select note from notes"); got != note {
		testenv.Broken(s.t, "the database on %s has %q, and not %q", m, got, note)
	}
}

// leaveAtOnce leaves on both servers at the same time. Each dataset ends as its plan has said.
func (s *site) leaveAtOnce() {
	s.sh(s2, "systemctl stop postgresql@17-main")
	plans := s.together(s1.runs("tarn setup --leave --yes"), s2.runs("tarn setup --leave --yes"))
	s.says(plans[0], "tank/srv/web stays at /tank/srv/web, a read-only copy")
	s.says(plans[1], "tank/backup/srv/web stays at /tank/srv/web, writable")
	if got := s.sh(s1, "zfs get -H -o value readonly tank/srv tank/srv/web tank/srv/db | uniq"); got != "on" {
		testenv.Broken(s.t, "both servers are writable")
	}
	s.sh(s1, writeUncopied+"; ! zfs get -rH -t filesystem,volume -s local -o property all tank/srv | grep tarn: | grep -v exclude")
	s.sh(s2, "touch /tank/srv/web/file")
}
