package deploy

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tarn/internal/testenv"
)

const lifeSteps = 24

// TestRecovery gives a tree a random life, which ends with the loss of home. Then each state that the off-site host had
// must be at home, and the tree must have the files of one moment.
func TestRecovery(t *testing.T) {
	inSuite(t, "recovery")
	testenv.Programs(t, "zfs-fuse", "zpool")
	s := newSite(t, readGuide(t), debs(t, "1.0")[0])
	l := &life{site: s, rand: testenv.Rand(t), s1: s.add("s1", 1, true), box: s.add("box", 9, true)}
	l.begin()
	safe, backup := l.s1.sh("tar -C /var/lib/tarn/pki -c ca.pem ca.key"), l.box.backup()
	for range lifeSteps {
		l.step()
	}
	l.end()
	s1 := s.restoredServer(l.box, safe, backup)
	had := l.box.stateGUIDs()
	out := s1.types("tarn offsite recover box")
	l.checkMoment(s1)
	for _, advice := range regexp.MustCompile(`To get it: (.*)`).FindAllStringSubmatch(out, -1) {
		t.Log(s1.sh(advice[1] + " 2>&1"))
	}
	s1.until("tarn replica resync t/box --wait")
	s1.sh("tarn share retention t --dry-run >/dev/null")
	has, kept := s1.stateGUIDs(), l.box.stateGUIDs()
	for guid, name := range had {
		if has[guid] == "" || kept[guid] == "" {
			t.Errorf("the state %s is %q at home and %q off-site", name, has[guid], kept[guid])
		}
	}
	t.Logf("%d states are back", len(had))
}

// life changes the tree tank/t, and remembers each of its moments.
type life struct {
	*site
	rand    *rand.Rand
	s1, box *server
	away    bool
	moments []moment
	// copied is the index of a moment that the off-site host is known to have got.
	copied    int
	members   []string
	snapshots []string
}

// moment has the checksums and names of the files of each member. The tree's root is ".".
type moment struct {
	at    string
	files map[string]string
}

func (l *life) begin() {
	l.members = []string{".", "a", "b"}
	l.s1.sh("for d in t t/a t/b; do zfs create tank/$d; for i in 1 2; do echo $d >/tank/$d/$(basename $d)$i; done; done")
	l.s1.types("tarn setup --pool tank")
	l.s1.types("tarn setup --invite --offsite")
	l.box.types("tarn setup --join TOKEN --pool tank")
	l.s1.sh("tarn replicate -r tank/t --to box --keep 1h:all; tarn share set t --rpo 8s; tarn replica set t/box --rpo 80s")
	l.note("the beginning")
}

func pick[T any](r *rand.Rand, all []T) T { return all[r.IntN(len(all))] }

func dataset(member string) string { return strings.TrimSuffix("tank/t/"+member, "/.") }

// step does one random thing.
func (l *life) step() {
	a, b, name := pick(l.rand, l.members), pick(l.rand, l.members), fmt.Sprint("n", len(l.moments))
	switch n := l.rand.IntN(20); {
	case n < 6 && a != b:
		l.move(a, b, name)
	case n >= 6 && n < 8:
		l.s1.sh("zfs create tank/t/" + name)
		l.s1.until("tarn share show t/" + name + " | grep '^served  *yes'")
		l.members = append(l.members, name)
		l.note(name + " joins")
		l.move(a, name, name)
	case n == 8 && a != ".":
		l.s1.sh("zfs set tarn:exclude=on " + dataset(a))
		l.s1.until("! tarn share show t/" + a)
		// The data that a revert has put aside are clones of the member.
		l.s1.until(fmt.Sprintf("zfs destroy -r %s || { tarn replica divergent purge t --host s1 --reason unwanted --yes; false; }", dataset(a)))
		l.members = slices.DeleteFunc(l.members, func(m string) bool { return m == a })
		l.note(a + " leaves")
	case n >= 9 && n < 11:
		l.s1.sh("tarn snapshot create t --wait --name " + name)
		l.snapshots = append(l.snapshots, name)
		l.note("snapshot " + name)
	case n == 11:
		to := l.moments[max(0, len(l.moments)-1-l.rand.IntN(4))].at
		out, err := l.s1.try("tarn", "-q", "share", "revert", "t", "--to", to, "--yes", "--wait") // a later snapshot forbids it
		l.note(fmt.Sprintf("revert to %s: %t\n%s", to, err == nil, out))
	case n >= 12 && n < 14:
		l.switchBox()
	case n == 14 && !l.away:
		l.s1.sh("tarn replica resync t/box --wait")
		l.copied = len(l.moments) - 1
		l.t.Logf("moment %d is copied", l.copied)
	case n == 15:
		l.intrude()
	default:
		l.change(fmt.Sprintf("head -c 300K /dev/urandom >/%s/%s", dataset(a), name), a)
	}
}

// move moves a new file, and then all files, from one member to another.
func (l *life) move(from, to, name string) {
	l.change(fmt.Sprintf("echo %s >/%s/%[1]s.txt", name, dataset(from)), from)
	l.change(fmt.Sprintf("find /%s -maxdepth 1 -type f -exec mv -t /%s {} +", dataset(from), dataset(to)), from, to)
}

// change runs a script, and waits for the next state of each member that it has changed.
func (l *life) change(script string, changed ...string) {
	newest := func(m string) string {
		return "zfs list -H -t snapshot -d 1 -o name -s createtxg " + dataset(m) + " | tail -1"
	}
	before := map[string]string{}
	for _, m := range changed {
		before[m] = strings.TrimSpace(l.s1.sh(newest(m)))
	}
	l.s1.sh(script)
	for m, old := range before {
		l.s1.until(fmt.Sprintf(`test "$(%s)" != %q`, newest(m), old))
	}
	l.note(script)
}

// note records the present moment, in a second that has no other.
func (l *life) note(cause string) {
	at := strings.TrimSpace(l.s1.sh("now=$(date -u +%FT%TZ); until [ $(date -u +%FT%TZ) != $now ]; do :; done; echo $now"))
	l.t.Logf("moment %d at %s: %s", len(l.moments), at, cause)
	l.moments = append(l.moments, moment{at, l.s1.filesOf(l.members)})
}

func (l *life) switchBox() {
	l.away = !l.away
	l.t.Logf("the off-site host is away: %t", l.away)
	l.box.sh(map[bool]string{true: "systemctl stop tarn-agent", false: "systemctl start tarn-agent"}[l.away])
}

func (l *life) intrude() {
	l.t.Log("an intruder shortens the policy, and deletes the snapshots")
	l.s1.sh("tarn replica set t/box --keep none --now --yes")
	for _, name := range l.snapshots {
		l.s1.sh("tarn snapshot delete --yes --wait " + name)
	}
	l.snapshots = nil
}

// end loses home. That happens after an intruder has purged the copy, or while a slow transfer holds up one member.
func (l *life) end() {
	if l.away {
		l.switchBox()
	}
	if l.rand.IntN(3) == 0 {
		l.intrude()
		l.s1.sh("tarn replica unmanage t/box --wait")
		l.s1.until("tarn host orphans list | grep box")
		l.s1.sh("for id in $(tarn -q host orphans list); do tarn host orphans purge $id --reason attack --yes; done")
		l.box.until("tarn offsite list 2>&1 | grep 'the deletion of the copy'")
	} else {
		to := l.members[len(l.members)-1]
		l.s1.sh("tarn replica set t/box --rate-limit 10K")
		l.change(fmt.Sprintf("head -c 8M /dev/urandom >/%s/large; echo last >/tank/t/last", dataset(to)), ".", to)
		l.s1.until("tarn replica list | grep -E 'box.*(incremental|full)'")
	}
	l.s1.off()
}

// checkMoment fails unless the members of one moment, which is not older than the copied one, have their files.
func (l *life) checkMoment(s1 *server) {
	for i, m := range slices.Backward(l.moments[l.copied:]) {
		if maps.Equal(s1.filesOf(slices.Collect(maps.Keys(m.files))), m.files) {
			l.t.Logf("the tree is of moment %d", l.copied+i)
			return
		}
	}
	l.t.Errorf("the tree is of no moment since %d:\n%s\nthose were:\n%q", l.copied, s1.sh("cd /tank/t; find . -type f -exec cksum {} +"), l.moments[l.copied:])
}

func (v *server) filesOf(members []string) map[string]string {
	files := map[string]string{}
	for _, m := range members {
		files[m] = v.sh(fmt.Sprintf("if mountpoint -q /%s; then find /%[1]s -maxdepth 1 -type f -exec cksum {} + | sort; else echo missing; fi", dataset(m)))
	}
	return files
}

// stateGUIDs returns the names of all snapshots of a server, by their GUIDs.
func (v *server) stateGUIDs() map[string]string {
	all := map[string]string{}
	for line := range strings.Lines(v.sh("zfs get -rHp -o value,name guid tank | grep @")) {
		guid, name, _ := strings.Cut(strings.TrimSpace(line), "\t")
		all[guid] = name
	}
	return all
}
