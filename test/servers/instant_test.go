package servers

import (
	"fmt"
	"strings"
	"testing"

	"tarn/internal/testenv"
)

// TestOneInstant cuts the power of a database five times, while the stream of its data or of its log is behind.
func TestOneInstant(t *testing.T) {
	s := newSite(t, false)
	s.step("setup", s.databaseWithItsLogApart)
	servers, slowed := []machine{s1, s2}, []string{"db", "db", "wal", "wal", "db"}
	for i, member := range slowed {
		s.step(fmt.Sprint("power cut ", i+1), func() { s.loseDatabase(servers[i%2], servers[(i+1)%2], member) })
	}
}

const asPostgres = "runuser -u postgres -- /usr/lib/postgresql/17/bin/"

func (s *site) databaseWithItsLogApart() {
	s.together(s1.boots(), s2.boots())
	s.together(s2.runs(install), s1.runs(install+`; zfs create -p tank/srv/db; zfs create tank/srv/wal; cd /tank/srv
		cp -a /var/lib/postgresql/17/main db; mv db/main/pg_wal wal; ln -s /tank/srv/wal/pg_wal db/main`))
	s.pair(twoServers)
	s.sh(s1, "tarn replicate -r tank/srv --to s2 --keep 30d:1d")
	s.bindDatabase()
	s.sql(s1, "create extension amcheck")
	s.sh(s1, asPostgres+"pgbench -qi -I dtGp")
}

func (s *site) loseDatabase(owner, heir machine, slowed string) {
	s.do("on", string(heir))
	s.sh(owner, "setsid -f "+asPostgres+"pgbench -n -R 2 -T 3600 >/dev/null 2>&1")
	s.until(owner, "tarn -q share set srv --rate-limit 0")
	before := s.sql(owner, "select count(*) from pgbench_history")
	s.until(owner, "tarn -q replica resync srv/"+string(heir)+" --wait")
	s.sh(owner, "tarn -q share set srv --rate-limit 200K; head -c 40M /dev/urandom >/tank/srv/"+slowed+"/ballast")
	s.until(heir, "test $(zfs get -Hp -o value usedbychildren tank/srv/"+slowed+") -gt 3000000 && "+onDifferentRounds)
	s.do("off", string(owner))
	s.says(s.until(heir, "tarn takeover --"+string(owner)+"-is-off"), "members of one instant")

	sums := strings.Fields(s.sql(heir, `select sum(abalance) from pgbench_accounts union select sum(tbalance) from pgbench_tellers
		union select sum(bbalance) from pgbench_branches union select sum(delta) from pgbench_history`))
	if kept := s.sql(heir, "select count(*) >= "+before+" from pgbench_history"); len(sums) != 1 || kept != "t" {
		testenv.Broken(s.t, "the balances are %v; the first %s transactions are there: %s", sums, before, kept)
	}
	s.sh(heir, asPostgres+"pg_amcheck --heapallindexed --schema public postgres")
}

// onDifferentRounds holds while the newest snapshots of the data and of the log do not belong together.
const onDifferentRounds = `test $(zfs get -H -o value prevsnap tank/srv/db tank/srv/wal | sed 's/.*\.//' | uniq | wc -l) = 2`
