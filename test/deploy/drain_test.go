package deploy

import (
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// joins adds a server to the cluster of first.
func (s *site) joins(first *server, name string, number int, invite string) *server {
	v := s.add(name, number, true)
	first.types(invite)
	v.types("tarn setup --join TOKEN --pool tank")
	return v
}

// maintenance reboots one of two servers as a script would, without waiting for anything.
func maintenance(s *site, s1, s2 *server) {
	s1.sh("tarn host evacuate s1 --yes")
	s1.off()
	if said := s2.until("tarn check | grep -A9 'TARN WARNING.*maintenance'"); strings.Contains(said, "takeover") || !strings.Contains(said, "warning=1;") {
		s.t.Errorf("during the maintenance: %s", said)
	}
	s2.refuses("tarn status", "is away for maintenance")
	s2.takesWrites(home)
	s1.on()
	s1.sh("tarn host failback s1 --yes")
	s1.takesWrites(home)
	s1.until("tarn check")
}

// drainedTree drains the only server of a tree while its off-site host is away.
func drainedTree(s *site) {
	s1 := s.add("s1", 1, true)
	s1.sh(`for d in "" /ann /ann/mail /cache; do zfs create tank/users$d; echo old >/tank/users$d/file; done; zfs snapshot -r tank/users@by-hand; tarn setup --pool tank`)
	s2, box := s.joins(s1, "s2", 2, "tarn setup --invite"), s.joins(s1, "box", 9, "tarn setup --invite --offsite")
	s1.sh("tarn replicate -r tank/users --to box --exclude tank/users/cache --keep 1h:1h --keep-copy 30d:all; tarn share set users --rpo 10s; tarn replica set users/box --rpo 1m")
	box.sh("systemctl stop tarn-agent")
	for i := range 3 {
		s1.sh(fmt.Sprintf("echo away%d >/tank/users/ann/mail/file", i))
		s1.until(fmt.Sprintf("test $(tarn share retention users/ann/mail --dry-run --max-wait 6s | grep -c 'tarn\\.20') -ge %d", i+2))
	}
	snapshots := "zfs list -H -t snapshot -o name"
	awaited := strings.Fields(s1.sh(snapshots + " | sed -n 's/.*mail@tarn/@tarn/p'"))
	s1.refuses("tarn host drain s1 --dry-run", "tank/users/cache below it has no copy")
	s1.sh("tarn host drain s1")
	s1.until("tarn host show s1 | grep 'tank/users/cache below it has no copy'")
	s1.sh("zfs list -t snapshot | grep users@by-hand; zfs rename tank/users/cache tank/cache; tarn host drain s1 --wait --timeout 110s; ! zfs list tank/users")
	s2.sh("grep away2 /tank/users/ann/mail/file; echo new >/tank/users/ann/mail/file; tarn share retention users/ann --dry-run | grep 'by-hand.*stays *foreign'")
	heads := s2.sh(`for d in "" /ann /ann/mail; do ` + snapshots + ` -s createtxg | grep "^tank/users$d@" | tail -1; done`)
	box.sh("systemctl start tarn-agent")
	for _, guid := range [3]string(strings.Fields(s2.sh("zfs get -Hp -o value guid " + strings.Join(strings.Fields(heads), " ")))) {
		box.until(snapshots + " | xargs zfs get -Hp -o value guid | grep -x " + guid)
	}
	s.says(box.sh(snapshots), awaited...)
	s.says(s2.sh(snapshots), "users@by-hand", "ann@by-hand", "mail@by-hand")
	box.sh("! " + snapshots + " | grep divergent")
	s2.until("tarn check")
}

// newBackupServer replaces a backup server that alone has years of history, in the way that the refusal names.
func newBackupServer(s *site) {
	s1 := s.add("s1", 1, true)
	s1.sh("tarn setup --pool tank; zfs create tank/young")
	from := ""
	for years := 4; years > 0; years-- {
		name := fmt.Sprint("yearly-", years)
		stream := s1.sh(fmt.Sprintf("echo %s >/tank/young/file; zfs snapshot tank/young@%[1]s; zfs send %s tank/young@%[1]s", name, from))
		s1.receives("zfs receive -u tank/data", redated(stream, time.Now().AddDate(-years, 0, 0)))
		from = "-i @" + name
	}
	old, next := s.joins(s1, "old", 2, "tarn setup --invite"), s.joins(s1, "next", 3, "tarn setup --invite")
	s1.sh("zfs mount tank/data; tarn replicate tank/data --to old --backup --keep-copy 5y:1d; tarn share set data --rpo 10s")
	// zfs-fuse has no bookmarks, so the holds of past transfers would delay the pruning.
	s1.sh("for i in 2 3 4; do zfs release tarn.step.$(tarn -q replica show data/old) tank/data@yearly-$i || true; zfs destroy tank/data@yearly-$i; done")
	refusal := "@yearly-4, @yearly-3, @yearly-2. `tarn runbook history on one replica`"
	s1.refuses("tarn host replace old --to next --dry-run", refusal)
	s1.sh("tarn host drain old")
	s1.until("tarn host show old | grep -F '" + refusal + "'")
	s1.refuses("echo no | script -qec 'tarn replica delete data/old' /dev/null", "only replica data/old is known to have: @yearly-4")

	all := strings.Fields(old.sh("zfs list -H -t snapshot -s creation -o name | grep /data@"))
	dataset, first, _ := strings.Cut(all[0], "@")
	words := strings.NewReplacer("SHARE", "data", "OLD", "old", "NEW", "next", "DATASET@LAST", all[len(all)-1], "DATASET", dataset, "FIRST", first, "COPY", "tank/years")
	for _, line := range regexp.MustCompile(`(?m)^ *(tarn (host|replica)|systemctl|zfs) .*`).FindAllString(old.sh("tarn runbook history on one replica"), -1) {
		if send, receive, piped := strings.Cut(words.Replace(line), " | ssh next "); piped {
			next.receives(receive, old.sh(send))
		} else {
			s.t.Log(send, "\n", old.sh(send))
		}
	}
	old.sh("! zfs list " + dataset)
	s1.sh("echo new >/tank/data/file; tarn replica resync data/next --wait")
	s.says(s1.sh("tarn share history data; tarn replica show data/next"), "yearly-4", "yearly-3", "yearly-2", "5y:1d")
	s1.until("tarn check")
}

func (v *server) receives(script, stream string) {
	v.t.Helper()
	cmd := v.command(v.t.Context(), "sh", "-c", script)
	cmd.Stdin = strings.NewReader(stream)
	if out, err := cmd.CombinedOutput(); err != nil {
		v.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// redated gives the snapshot in a stream of zfs-fuse another time. Only the stream's last record has a checksum, a Fletcher-4.
func redated(stream string, at time.Time) string {
	const record, timeAt = 312, 24
	data, order := []byte(stream), binary.NativeEndian
	order.PutUint64(data[timeAt:], uint64(at.Unix()))
	var sums [4]uint64
	for word := range slices.Chunk(data[:len(data)-record], 4) {
		sums[0] += uint64(order.Uint32(word))
		for i := range 3 {
			sums[i+1] += sums[i]
		}
	}
	for i, sum := range sums {
		order.PutUint64(data[len(data)-record+8*(i+1):], sum)
	}
	return string(data)
}
