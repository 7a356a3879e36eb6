package deploy

import (
	"cmp"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"tarn/internal/testenv"
)

var soakTime = flag.Duration("soak", 30*time.Minute, "how long TestSoak changes its shares")

// footprint is the resources of a daemon at rest.
type footprint struct{ goroutines, files, heap int }

// TestSoak lets shares, members and snapshots come and go. Afterwards the daemons must be as small as after the first rounds.
// The nodes' bounded logs are filled first. A heap may grow by a fifth of its size without those.
func TestSoak(t *testing.T) {
	inSuite(t, "soak")
	testenv.Programs(t, "zfs-fuse", "zpool")
	s := newSite(t, readGuide(t), debs(t, "1.0")[0])
	s1, s2 := s.add("s1", 1, true), s.add("s2", 2, true)
	s1.types("tarn setup --pool tank")
	s2.types("tarn setup --join TOKEN --pool tank")
	for _, v := range []*server{s2, s1} {
		v.sh(`printf '[admin]\npprof = true\n' | tee -a /etc/tarn/agent.toml /etc/tarn/controlplane.toml; systemctl restart tarn-controlplane tarn-agent`)
		v.until("tarn check")
	}
	s1.sh("zfs create tank/t; tarn replicate -r tank/t --to s2 --keep 1m:all; tarn share set t --rpo 8s")
	round := 0
	for ; round < 3; round++ {
		s1.soakRound(round)
	}
	young := footprints(15*time.Second, s1, s2)
	s1.fillLogs()
	before := footprints(idleConnection, s1, s2)
	t.Log(young, before)
	for end := time.Now().Add(*soakTime); time.Now().Before(end); round++ {
		s1.soakRound(round)
	}
	for name, now := range footprints(idleConnection, s1, s2) {
		t.Logf("FIGURE %s: %+v, and after %d rounds %+v", name, before[name], round, now)
		if was := before[name]; now.goroutines > was.goroutines || now.files > was.files || now.heap > was.heap+min(was.heap, young[name].heap)/5 {
			t.Errorf("%s has grown", name)
		}
	}
	for _, v := range []*server{s1, s2} {
		if t.Failed() {
			t.Log(v.sh("cd /var/tmp; for port in 7401 7411; do diff $port.first $port.last || true; done"))
		}
	}
}

func (v *server) soakRound(n int) {
	sh := func(script string) { v.sh(strings.ReplaceAll(script, "NAME", fmt.Sprint("n", n))) }
	until := func(script string) { v.until(strings.ReplaceAll(script, "NAME", fmt.Sprint("n", n))) }
	sh(`zfs create tank/t/NAME; date | tee /tank/t/file /tank/t/NAME/file; zfs create tank/NAME; tarn replicate tank/NAME --to s2
		date >/tank/NAME/file; tarn snapshot create NAME --name NAME --wait; tarn snapshot delete NAME --yes --wait`)
	until("tarn group show t | grep 't/NAME .*in_sync'")
	sh("tarn snapshot create t --name NAME --wait; tarn snapshot delete NAME --yes --wait; zfs set tarn:exclude=on tank/t/NAME")
	sh("tarn replica delete NAME/s2 --yes --wait; tarn share delete NAME --yes --wait")
	until("zfs destroy -r tank/NAME")
	until("! tarn share show t/NAME && zfs destroy -r tank/t/NAME")
	until("tarn replica divergent list t | grep NAME")
	sh("tarn replica divergent purge t --reason soak --yes --wait")
}

// fillLogs makes as many changes as the audit log keeps in memory. The recent changes and Raft's cache have fewer.
func (v *server) fillLogs() {
	v.sh("cd /root; tarn user create filler --role operator --token-file token")
	for range 10 {
		v.sh(`cd /root; curl -sSf -Z --parallel-max 32 --cacert token.ca.pem -H "Authorization: Bearer $(cat token)" -H 'Content-Type: application/json' \
			-d "{\"id\": \"$(tarn -q share show t)\", \"description\": \"soak\"}" 'https://192.0.2.1:7400/tarn.v1.ShareService/UpdateShare?n=[1-1000]' >/dev/null`)
	}
}

// idleConnection is longer than an unused connection stays open.
const idleConnection = 130 * time.Second

// footprints returns the least resources that each daemon uses within some time.
func footprints(within time.Duration, servers ...*server) map[string]footprint {
	const script = `cd /var/tmp; url=http://127.0.0.1:%d; curl -s "$url/debug/pprof/goroutine?debug=1" >%[1]d.last; cp -n %[1]d.last %[1]d.first
		curl -s $url/metrics | awk '/^(go_goroutines|process_open_fds) / {printf "%%s ", $2}'
		curl -so /dev/null "$url/debug/pprof/heap?gc=1"; curl -s "$url/debug/pprof/heap?gc=1&debug=1" | awk '/^# HeapAlloc/ {print $4}'`
	least := map[string]footprint{}
	for tick, end := time.Tick(7*time.Second), time.Now().Add(within); time.Now().Before(end); <-tick {
		for _, v := range servers {
			for daemon, port := range map[string]int{"the node of ": 7401, "the agent of ": 7411} {
				var f footprint
				if _, err := fmt.Sscan(v.sh(fmt.Sprintf(script, port)), &f.goroutines, &f.files, &f.heap); err != nil {
					v.t.Fatal(err)
				}
				was := cmp.Or(least[daemon+v.name], f)
				least[daemon+v.name] = footprint{min(f.goroutines, was.goroutines), min(f.files, was.files), min(f.heap, was.heap)}
			}
		}
	}
	return least
}
