package addresses

import (
	"flag"
	"fmt"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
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
}

func newQuietSite(t testing.TB) *site {
	return newSite(t, "kernel", withHelper, func(cfg map[string]any) { delete(cfg, "log") })
}

func (s *site) serveTree(n int) servedTree {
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
	return servedTree{s, s.program("", "vers=4.2", address+":/many"+treeOf(n)[n-1], "append")}
}

func (s *site) createTree(root, dir string, n int) {
	s.sh("", fmt.Sprintf("zfs create -o mountpoint=%s %s; for d in %s; do zfs create %[2]s$d; echo $d >%[1]s$d/file; done", dir, root, strings.Join(treeOf(n), " ")))
}

// move promotes the tree, and returns the client's longest wait. The client must see no error.
func (s servedTree) move(host string) outcome {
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
	t.Logf("pause: %v", s.move("agent2").Longest)
	s.sh("", "cd "+s.Dir()+"/logs; grep -q assigned agent1.log; ! grep 'dead-man acted' agent1.log agent2.log")
}

// BenchmarkTreePause compares the wait of a client in a planned promotion with plain commands that send all members.
func BenchmarkTreePause(b *testing.B) {
	idle := newQuietSite(b)
	plain := idle.moveByHand(*members)
	s := idle.serveTree(*members)
	s.sh("", "mount -t tracefs tracefs "+tracing+"; cd "+tracing+"; echo boot >trace_clock")
	s.must(os.WriteFile(tracing+"/kprobe_events", []byte(execProbe), 0))
	s.sh("", "echo 1 >"+tracing+"/events/kprobes/exec/enable")
	var pause time.Duration
	var commands, n int
	for b.Loop() {
		n++
		seen := s.move(hosts[n%2])
		ran := s.commandsIn(seen)
		b.Logf("%v: %v", seen.Longest, ran)
		pause, commands = pause+seen.Longest, commands+ran["zfs"]+ran["zpool"]
	}
	b.ReportMetric(pause.Seconds()/float64(n), "pause-s")
	b.ReportMetric(plain.Seconds(), "plain-s")
	b.ReportMetric(pause.Seconds()/float64(n)/plain.Seconds(), "x-plain")
	b.ReportMetric(float64(commands)/float64(n**members), "commands/member")
	b.ReportMetric(0, "ns/op")
}

// moveByHand times the move of another tree, without NFS.
func (s *site) moveByHand(n int) time.Duration {
	from, to := s.poolOf("agent1")+"/plain", s.poolOf("agent2")+"/plain"
	names := strings.NewReplacer("$A", from, "$B", to, "$MEMBERS", "''"+strings.Join(treeOf(n), " "), "$LAST", treeOf(n)[n-1])
	s.createTree(from, "/srv/g", n)
	s.sh("", names.Replace("zfs snapshot -r $A@0; zfs send -R $A@0 | zfs receive -u -o readonly=on -o mountpoint=/srv/h $B; echo last >/srv/g$LAST/file"))
	begun := time.Now()
	s.sh("", names.Replace(`zfs unmount $A; zfs set readonly=on $A; zfs snapshot -r $A@1
		for d in $MEMBERS; do zfs send -i @0 $A$d@1 | zfs receive -u $B$d & done; wait
		zfs set readonly=off $B; zfs mount -R $B`))
	took := time.Since(begun)
	s.sh("", names.Replace("grep last /srv/h$LAST/file; for d in $MEMBERS; do zfs list $B$d@1; done; zfs destroy -r $A; zfs destroy -r $B"))
	return took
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
