package addresses

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"tarn/cmd/tarn/dev"
	"tarn/internal/loop"
)

var (
	members  = flag.Int("members", 30, "datasets in the tree of BenchmarkTreePause")
	timeline = flag.Bool("timeline", false, "print each command of a pause")
)

// useTimesOfSetup gives a node the leases and reports of `tarn setup`.
func useTimesOfSetup(n dev.Node, cfg map[string]any) {
	delete(cfg, "report_interval")
	delete(cfg, "hosts")
	if cfg["lease"] = map[string]any{"duration": "20s"}; n.Kind == dev.Control {
		cfg["lease"] = map[string]any{"duration": "20s", "wait": "25s"}
	}
}

// treeOf returns the names of n datasets in three levels, relative to their root, which comes first.
func treeOf(n int) []string {
	names := []string{""}
	for i := range n - 1 {
		names = append(names, fmt.Sprint("/u", i/3, []string{"", "/mail", "/www"}[i%3]))
	}
	return names
}

// servedTree is a share group on hosts with helpers, of which an NFS client writes one member.
type servedTree struct {
	*site
	client func() map[string]outcome
	moves  int
}

func newQuietSite(t testing.TB) *site {
	return newSite(t, "kernel", withHelper, func(cfg map[string]any) { delete(cfg, "log") })
}

func (s *site) serveTree(n int) *servedTree {
	*many, *every = 40*n, 100*time.Millisecond
	from, into := s.poolOf("agent1")+"/many", s.poolOf("agent2")+"/copies"
	s.sh("", "zfs create -o mountpoint=/srv/f "+into)
	s.createTree(from, "/srv/e", n)
	s.must(s.allow("agent1", from, "/srv/e"))
	s.must(s.allow("agent2", into+"/many", "/srv/f/many"))
	s.tarn("replicate -r " + from + " --from agent1 --to agent2 --into " + into + "/many --own-paths --yes --timeout 30m")
	s.tarn("share set many --address " + address + " -e tarn:squash=none -e tarn:rpo=15m")
	s.tarn("access allow many 0.0.0.0/0 --wait")
	s.says("share show many", "Served +yes")
	return &servedTree{site: s, client: s.program("", "vers=4.2", address+":/many"+treeOf(n)[n-1], "append")}
}

func (s *site) createTree(root, dir string, n int) {
	s.sh("", fmt.Sprintf("zfs create -o mountpoint=%s %s; for d in %s; do zfs create %[2]s$d; echo $d >%[1]s$d/file; done", dir, root, strings.Join(treeOf(n), " ")))
}

// move promotes the tree's copy, and returns the client's longest wait. The client must see no error.
func (s *servedTree) move() outcome {
	s.moves++
	host := hosts[s.moves%2]
	<-time.After(20 * time.Second) // both hosts learn of the client
	s.tarn("replica resync many/" + host + " --wait")
	s.client()
	s.tarn("group promote many --to " + host + " --wait")
	seen := s.client()["append"]
	if seen.Error != "" || seen.Lost > 0 {
		s.t.Errorf("the client has seen %+v", seen)
	}
	return seen
}

// A tree of 100 moves within the leases of `tarn setup`.
func TestKernelTreePause(t *testing.T) {
	s := newQuietSite(t).serveTree(100)
	t.Logf("pause: %v", s.move().Longest)
	s.checkDeadMenRested()
}

func (s *site) checkDeadMenRested() {
	s.sh("", "cd "+s.Dir()+"/logs; grep -q assigned agent1.log; ! grep 'dead-man acted' agent1.log agent2.log")
}

// otherMounts is the number of unrelated mounts on a crowded host.
const otherMounts = 3000

// BenchmarkTreePause compares the wait of a client in a planned promotion with plain commands that send all members.
// One member is written, or all are. The case crowded is the first again, beside otherMounts.
func BenchmarkTreePause(b *testing.B) {
	idle := newQuietSite(b)
	plainOne, plainAll := idle.moveByHand(*members)
	s := idle.serveTree(*members)
	s.sh("", "mount -t tracefs tracefs "+tracing+"; cd "+tracing+"; echo boot >trace_clock")
	s.must(os.WriteFile(tracing+"/kprobe_events", []byte(execProbe), 0))
	s.sh("", "echo 1 >"+tracing+"/events/kprobes/exec/enable")
	b.Run("one", func(b *testing.B) { s.timeMoves(b, plainOne) })
	b.Run("all", func(b *testing.B) {
		defer s.writeAll(*members)()
		s.timeMoves(b, plainAll)
	})
	b.Run("crowded", func(b *testing.B) {
		for i := range otherMounts {
			dir := fmt.Sprint("/srv/other/", i)
			s.must(errors.Join(os.MkdirAll(dir, 0o755), unix.Mount("other", dir, "tmpfs", 0, "size=4k")))
		}
		s.timeMoves(b, plainOne)
	})
	s.checkDeadMenRested()
}

// timeMoves moves the tree back and forth, and reports the medians.
func (s *servedTree) timeMoves(b *testing.B, plain time.Duration) {
	var pauses, commands []float64
	for b.Loop() {
		s.sh("", "echo >"+tracing+"/trace")
		seen := s.move()
		ran := s.commandsIn(seen)
		fmt.Println(b.Name(), seen.Longest, ran)
		pauses, commands = append(pauses, seen.Longest.Seconds()), append(commands, float64(ran["zfs"]+ran["zpool"]))
	}
	b.ReportMetric(median(pauses), "pause-s")
	b.ReportMetric(plain.Seconds(), "plain-s")
	b.ReportMetric(median(pauses)/plain.Seconds(), "x-plain")
	b.ReportMetric(median(commands)/float64(*members), "commands/member")
	b.ReportMetric(0, "ns/op")
}

func median(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }

// writeAll keeps writing to each member through NFS, until stop is called.
func (s *servedTree) writeAll(n int) (stop func()) {
	dir := s.mount("", "vers=4.2", address+":/many")
	ctx, cancel := context.WithCancel(s.t.Context())
	var writing sync.WaitGroup
	writing.Go(func() {
		for range loop.Ticks(ctx, time.Second) {
			for _, member := range treeOf(n) {
				if err := os.WriteFile(dir+member+"/file", []byte(time.Now().String()), 0o644); err != nil {
					s.t.Error(err)
				}
			}
		}
	})
	return func() {
		cancel()
		writing.Wait()
		s.sh("", "umount "+dir)
	}
}

// moveByHand times the moves of another tree, without NFS: with one written member, and back with all written.
func (s *site) moveByHand(n int) (one, all time.Duration) {
	from, to := s.poolOf("agent1")+"/plain", s.poolOf("agent2")+"/plain"
	sh := func(script string) time.Duration {
		begun := time.Now()
		s.sh("", strings.NewReplacer("$A", from, "$B", to, "$MEMBERS", "''"+strings.Join(treeOf(n), " "), "$LAST", treeOf(n)[n-1]).Replace(script))
		return time.Since(begun)
	}
	move := func(base, next string) time.Duration {
		return sh(`zfs unmount $A; zfs set readonly=on $A; zfs snapshot -r $A` + next + `
			for d in $MEMBERS; do zfs send -i ` + base + ` $A$d` + next + ` | zfs receive -u $B$d & done; wait
			zfs set readonly=off $B; zfs mount -R $B`)
	}
	s.createTree(from, "/srv/g", n)
	sh("zfs snapshot -r $A@0; zfs send -R $A@0 | zfs receive -u -o readonly=on -o mountpoint=/srv/h $B; echo last >/srv/g$LAST/file")
	one = move("@0", "@1")
	sh("grep last /srv/h$LAST/file; test $(zfs list -Hrt snapshot $B | grep -c @1) = " + fmt.Sprint(n))
	sh("for d in $MEMBERS; do echo all >/srv/h$d/file; done")
	from, to = to, from
	all = move("@1", "@2")
	sh("for d in $MEMBERS; do read text </srv/g$d/file; test $text = all; done; zfs destroy -r $A; zfs destroy -r $B")
	return one, all
}

const (
	tracing = "/sys/kernel/tracing"
	// execProbe records the first two words of each command on amd64. 104 is the offset of si in pt_regs.
	execProbe = "p:exec __x64_sys_execve tool=+u0(+u0(+104(%di))):ustring verb=+u0(+u8(+104(%di))):ustring\n"
)

var execLine = regexp.MustCompile(`([\d.]+): exec: .* tool="(.*)" verb=(.*)`)

// commandsIn counts the programs that began during a client's wait, by name.
func (s *site) commandsIn(wait outcome) map[string]int {
	text, err := os.ReadFile(tracing + "/trace")
	s.must(err)
	ran := map[string]int{}
	for _, m := range execLine.FindAllStringSubmatch(string(text), -1) {
		at, _ := time.ParseDuration(m[1] + "s")
		if at -= wait.Began; at >= 0 && at <= wait.Longest {
			if ran[path.Base(m[2])]++; *timeline {
				fmt.Printf("%.3f %s %s\n", at.Seconds(), path.Base(m[2]), m[3])
			}
		}
	}
	return ran
}
