package deploy

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"

	"tarn/internal/testenv"
)

// TestRestores gives a nested tree a random life, with copies on a server, a disk and an off-site host. Then it makes
// random requests, with home alive and lost. Each result equals the test's own record, or the command names the
// difference and fails.
func TestRestores(t *testing.T) {
	inSuite(t, "recovery")
	testenv.Programs(t, "zfs-fuse", "zpool")
	deb, seeds := debs(t, "1.0")[0], testenv.Rand(t)
	for _, flag := range []string{"--backup", ""} {
		chance := rand.New(rand.NewPCG(seeds.Uint64(), 0))
		t.Run(cmp.Or(strings.Trim(flag, "-"), "share"), func(t *testing.T) {
			t.Parallel()
			s := newSite(t, readGuide(t), deb)
			l := &nestedLife{site: s, rand: chance, s1: s.add("s1", 1, true), s2: s.add("s2", 2, true), box: s.add("box", 9, true)}
			wakeZFSFuse(l.s1, l.s2, l.box)
			l.begin(flag)
			steps := []func(){l.write, l.write, l.write, l.create, l.create, l.rename, l.rename, l.destroy, l.mark, l.mark, l.hinder, l.hinder}
			for _, i := range chance.Perm(len(steps)) {
				steps[i]()
			}
			l.overfillDisk()
			l.ask(2, way{l.s1, "s2"}, way{l.s2, "usb"}, way{l.s1, "box"})
			l.ask(8, way{l.s1, "/tank/t"}, way{l.s2, "/tank/t"}, way{l.box, "/tank/t"})
			s3 := l.loseHome()
			l.ask(2, way{l.s2, "box"}, way{s3, "usb"})
			l.ask(8, way{s3, "/usb/t"})
		})
	}
}

// wakeZFSFuse ends a deadlock of zfs-fuse whenever it occurs. The daemon can block in reading from a mount that has no
// request, while it holds the lock for all mounts. Any request to that mount frees it.
func wakeZFSFuse(servers ...*server) {
	for _, v := range servers {
		v.write("/root/wake", `pid=$(systemctl show --value -p MainPID pools)
			blocked() { sleep 2; grep -qs fuse_dev_do_read /proc/$pid/task/*/wchan; }
			while :; do
				blocked && blocked && findmnt -lnt fuse.zfs -o TARGET | xargs -n1 -P0 stat -f -c 'woke %n'
			done`)
		v.run("systemd-run", "--unit=wake", "sh", "/root/wake")
	}
}

// member is a dataset. Its file f has its id and the number of the moment at which it was written.
type member struct {
	id, written int
	// marked is written as of its newest mark, and markedAt the moment of that, or 0.
	marked, markedAt int
}

// nestedLife changes the tree tank/t. Its members are named t, t/a and so on.
type nestedLife struct {
	*site
	rand        *rand.Rand
	s1, s2, box *server
	now         map[string]member
	// times and trees have an entry for each moment.
	times []string
	trees []map[string]member
	// release ends the hindrance of a target, or is nil.
	release func()
	serial  int
}

func (l *nestedLife) begin(flag string) {
	l.now = map[string]member{}
	for _, name := range []string{"t", "t/a", "t/a/db", "t/db", "t/db/log"} {
		l.make(name)
	}
	l.s1.sh("mkdir /var/disk; truncate -s 4G /var/disk/usb; zpool create usb /var/disk/usb")
	l.s1.types("tarn setup --pool tank --pool usb")
	l.s2.types("tarn setup --join TOKEN --pool tank")
	l.s1.types("tarn setup --invite --offsite")
	l.box.types("tarn setup --join TOKEN --pool tank")
	l.s1.sh("for to in s2 s1#usb box; do tarn replicate -r tank/t --to $to --keep 1h:all --keep-copy 1h:all " + flag + "; done; tarn share set t --rpo 8s")
	l.note("the beginning")
}

func (l *nestedLife) make(name string) {
	l.serial++
	l.now[name] = member{id: l.serial, written: len(l.trees)}
	l.s1.sh(fmt.Sprintf("zfs create tank/%s; echo %d %d >/tank/%[1]s/f; sync", name, l.serial, len(l.trees)))
}

// note records the present moment, in a second that has no other.
func (l *nestedLife) note(cause string) {
	const tick = "now=$(date -u +%FT%TZ); until [ $(date -u +%FT%TZ) != $now ]; do :; done; "
	l.times, l.trees = append(l.times, strings.TrimSpace(l.s1.sh(tick+tick+"echo $now"))), append(l.trees, maps.Clone(l.now))
	l.t.Logf("moment %d at %s: %s: %v", len(l.trees)-1, l.times[len(l.times)-1], cause, l.now)
}

// branch returns the names of a tree at and below top, sorted.
func branch(tree map[string]member, top string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(tree)), func(name string) bool { return !strings.HasPrefix(name+"/", top+"/") })
}

// awaitState waits until a member has a state with its present file.
func (l *nestedLife) awaitState(name string) {
	l.s1.until(fmt.Sprintf("tarn file restore /tank/%s/f --at now --to /var/tmp/f --overwrite && cmp /var/tmp/f /tank/%[1]s/f", name))
}

func (l *nestedLife) write() {
	name := pick(l.rand, branch(l.now, "t"))
	m := l.now[name]
	m.written = len(l.trees)
	l.now[name] = m
	l.s1.sh(fmt.Sprintf("echo %d %d >/tank/%s/f; sync", m.id, m.written, name))
	l.awaitState(name)
	l.note(name + " is written")
}

// freeName returns a name that is not in use, and not below outside. It may have been another dataset's.
func (l *nestedLife) freeName(outside string) string {
	for {
		if name := pick(l.rand, branch(l.now, "t")) + pick(l.rand, []string{"/a", "/ab", "/db", "/log", "/x", "/y", "/z"}); l.now[name].id == 0 && !strings.HasPrefix(name, outside+"/") {
			return name
		}
	}
}

func (l *nestedLife) create() {
	name := l.freeName("")
	l.make(name)
	l.awaitState(name)
	l.note(name + " joins")
}

func (l *nestedLife) rename() {
	from := pick(l.rand, branch(l.now, "t")[1:])
	to := l.freeName(from)
	var unmount string // zfs-fuse is busy for a moment after an unmount, and a failed rename mounts again
	for _, name := range slices.Backward(branch(l.now, from)) {
		unmount += "zfs unmount tank/" + name + "; "
	}
	l.s1.until(unmount + "zfs rename tank/" + from + " tank/" + to)
	for _, name := range branch(l.now, from) {
		next := to + strings.TrimPrefix(name, from)
		l.now[next] = l.now[name]
		delete(l.now, name)
		l.s1.until("tarn share show " + next + " && { zfs mount tank/" + next + "; test -e /tank/" + next + "/f; }")
	}
	l.note(from + " becomes " + to)
}

func (l *nestedLife) destroy() {
	l.catchUp()
	top := pick(l.rand, branch(l.now, "t")[2:])
	l.s1.sh("zfs set tarn:exclude=on tank/" + top) // zfs-fuse has no bookmarks, so a member's snapshots are held
	for _, name := range slices.Backward(branch(l.now, top)) {
		l.s1.until("! tarn share show " + name)
		l.s1.until("zfs destroy -r tank/" + name)
		delete(l.now, name)
	}
	l.note(top + " is destroyed")
}

func (l *nestedLife) mark() {
	top := pick(l.rand, branch(l.now, "t"))
	l.s1.sh("tarn mark " + top)
	for _, name := range branch(l.now, top) {
		m := l.now[name]
		m.marked, m.markedAt = m.written, len(l.trees)
		l.now[name] = m
	}
	l.note(top + " is marked")
}

// hinder takes a target away, or fills the disk, until the next catchUp.
func (l *nestedLife) hinder() {
	l.catchUp()
	h := pick(l.rand, []struct {
		on         *server
		begin, end string
	}{
		{l.box, "systemctl stop tarn-agent", "systemctl start tarn-agent"},
		{l.s2, "systemctl stop tarn-agent", "systemctl start tarn-agent"},
		{l.s1, "tarn pool eject usb --now", "zpool import -d /var/disk usb"},
		{l.s1, "zfs set quota=$(zfs get -Hp -o value used usb) usb", "zfs set quota=none usb"},
	})
	h.on.until(h.begin)
	l.t.Logf("%s# %s", h.on.name, h.begin)
	l.release = func() { h.on.sh(h.end) }
}

func (l *nestedLife) catchUp() {
	if l.release != nil {
		l.release()
	}
	l.release = nil
	for _, to := range []string{"s2", "s1#usb", "box"} {
		l.s1.until("tarn replica resync t/" + to + " --wait --timeout 2m")
	}
}

// overfillDisk adds a member that does not fit on the disk. A command that waits for it has to say so.
func (l *nestedLife) overfillDisk() {
	l.catchUp()
	l.s1.sh("zfs set quota=$(($(zfs get -Hp -o value used usb) + 6000000)) usb; systemctl kill -s STOP tarn-agent")
	l.make("t/large")
	l.s1.sh("head -c 16M /dev/urandom >/tank/t/large/load; sync; systemctl kill -s CONT tarn-agent")
	l.awaitState("t/large")
	l.note("t/large joins")
	l.s1.refuses("tarn replica resync t/s1#usb --wait --timeout 50s", "meanwhile: ")
	l.s1.sh("tarn replica resync t/s2 --wait; tarn replica resync t/box --wait")
}

// loseHome leaves s2 alone, and gives the disk to a machine of another cluster.
func (l *nestedLife) loseHome() *server {
	l.s1.until("tarn pool eject usb --now")
	disk := l.s1.sh("tar -C /var -cS disk")
	l.s1.off()
	s3 := l.add("s3", 3, true)
	wakeZFSFuse(s3)
	s3.feed("tar -C /var -x", disk)
	s3.sh("zpool import -d /var/disk usb; zfs set quota=none usb; tarn setup --pool tank --pool usb")
	l.s2.until("tarn takeover --s1-is-off --yes; tarn host list | grep 's1 .*down'") // the recovered shares of s1 have no copy
	return s3
}

// way is a machine, and the argument of its `recover --from` or else the path of the tree for its `file restore`.
type way struct {
	on   *server
	from string
}

// request asks for a member, or with file only for its file, as of a moment.
type request struct {
	way
	top, flags       string
	moment           int
	file, consistent bool
}

// ask makes n random requests in each way, and in most ways one for the whole tree of now.
func (l *nestedLife) ask(n int, ways ...way) {
	for _, w := range ways {
		if path.IsAbs(w.from) || w.on != l.s1 {
			l.check(request{way: w, top: "t", moment: len(l.trees) - 1})
		}
		for range n {
			r := request{way: w, moment: l.rand.IntN(len(l.trees)), file: path.IsAbs(w.from) && l.rand.IntN(3) == 0}
			tree := l.trees[r.moment]
			r.top, r.flags = pick(l.rand, append(branch(tree, "t"), "t", "t")), "--at "+l.times[r.moment]
			if at := tree[r.top].markedAt; at > 0 && l.trees[at][r.top].id == tree[r.top].id && l.rand.IntN(3) > 0 {
				r.consistent, r.flags = true, r.flags+" --consistent"
				for !l.markedWithin(r) {
					r.moment--
				}
			}
			l.check(r)
		}
	}
}

// markedWithin reports whether a dataset of the request was marked at its moment.
func (l *nestedLife) markedWithin(r request) bool {
	return slices.ContainsFunc(branch(l.trees[r.moment], r.top), func(name string) bool {
		return l.trees[r.moment][name].markedAt == r.moment && (!r.file || name == r.top)
	})
}

// run returns the output of a request's command, and the files that it has brought by the names of their members.
func (l *nestedLife) run(r request) (out string, files map[string]string, err error) {
	l.serial++
	dir := fmt.Sprint("/tank/r", l.serial)
	script := fmt.Sprintf("tarn recover %s --from %s --into %s --timeout 4m %s", r.top, r.from, dir[1:], r.flags)
	switch from := r.from + r.top[1:]; {
	case r.file:
		script = fmt.Sprintf("mkdir %s; tarn file restore %s/f --to %[1]s %[3]s", dir, from, r.flags)
	case path.IsAbs(r.from):
		script = fmt.Sprintf("tarn file restore %s --to %s %s", from, dir, cmp.Or(r.flags, "--at now"))
	case r.on == l.s2:
		script = strings.Replace(script, "usb", "s1#usb", 1)
	case r.on != l.s1 && strings.HasSuffix(l.t.Name(), "backup"): // another cluster knows a backup by its source's name
		script = strings.Replace(script, "recover ", "recover tank/", 1)
	}
	out, err = r.on.try("sh", "-c", script+" 2>&1 >/root/steps")
	l.t.Logf("%s# %s (moment %d)\n%s", r.on.name, script, r.moment, out)
	files = map[string]string{}
	for line := range strings.Lines(r.on.sh("if grep -q '^zfs ' /root/steps; then sh -e /root/steps; zfs mount -a 2>/dev/null || true; fi; grep -rs --include=f . " + dir + " || true")) {
		name, content, _ := strings.Cut(strings.TrimSpace(line), "/f:")
		files[r.top+strings.TrimPrefix(name, dir)] = content
	}
	return out, files, err
}

func (l *nestedLife) check(r request) {
	out, got, err := l.run(r)
	want, lacking := map[string]string{}, false
	for _, name := range branch(l.trees[r.moment], r.top) {
		switch m := l.trees[r.moment][name]; {
		case r.file && name != r.top:
		case r.consistent && m.markedAt == 0, name == "t/large" && strings.Contains(r.from, "usb"):
			lacking = true
			l.says(out, name)
		case r.consistent:
			want[name] = fmt.Sprint(m.id, m.marked)
		default:
			want[name] = fmt.Sprint(m.id, m.written)
		}
	}
	if r.from == "box" && r.flags == "" { // it also brings the members that left within its hold time, and lists them
		maps.DeleteFunc(got, func(name, _ string) bool { return want[name] == "" && strings.Contains(out, "    "+name+" ") })
	}
	if !maps.Equal(got, want) || lacking != (err != nil) {
		l.t.Errorf("that brought %q, and failed: %t. Want %q, and %t", got, err != nil, want, lacking)
	}
}
