package servers

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"tarn/internal/testenv"
)

const programs = "use/programs.md"

// TestContainers follows the manual's recipes for Docker Compose and Podman, with a tree and a witness.
func TestContainers(t *testing.T) {
	s := newSite(t, false)
	s.step("setup", s.treeWithWitness)
	s.step("bind", s.bindContainers)
	s.step("standby", func() {
		s.sh(s2, "! systemctl start app.service && ! systemctl start pod.service")
		s.sh(s2, "systemctl start docker; ! timeout 120 docker run --rm --network none --cgroup-parent app.slice boxed /bin/busybox true")
	})
	s.step("unbound", s.refusedBesideAContainer)
	s.step("deletion", s.deletionIsRefused)
	s.step("there", func() { s.moveContainers(s1, s2) })
	s.step("back", func() { s.moveContainers(s2, s1) })
	s.step("reboot", s.rebootWithFullParent)
	s.step("lease", s.containersDieWithTheLease)
	s.step("hung mount", s.startBesideAHungMount)
}

func (s *site) buildBoxed() {
	build := exec.Command("go", "build", "-o", filepath.Join(s.packages, "boxed"), "./testdata/boxed")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		s.t.Fatalf("build the containers' program: %v\n%s", err, out)
	}
}

func (s *site) treeWithWitness() {
	s.buildBoxed()
	s.together(s1.boots(), s2.boots(), client.boots("nopool"))
	s.together(s1.runs(install), s2.runs(install), client.runs(install))
	s.pair(twoServers)
	s.longerLeases(s1, s2)
	s.sh(s1, "zfs create -p tank/app/db; touch /tank/app/db/member; echo >/tank/app/mapped")
	s.sh(s1, "tarn replicate -r tank/app --to s2 --allow 192.0.2.0/24")
	s.sh(s1, "tarn share set app --rpo 10m") // more snapshots would overload a machine
	s.joinWitness()
}

// fileOfRecipe returns a script that writes a file as the manual has it, in the first block after its name.
func (s *site) fileOfRecipe(name string) string {
	s.t.Helper()
	page, err := os.ReadFile(filepath.Join(root, "docs", programs))
	block := regexp.MustCompile("(?s)`" + regexp.QuoteMeta(name) + "`.*?```\\w*\n(.*?)```").FindSubmatch(page)
	if block == nil {
		s.t.Fatalf("docs/%s lacks the file %s: %v", programs, name, err)
	}
	return fmt.Sprintf("mkdir -p %s; cat >%s <<'END'\n%sEND\n", filepath.Dir(name), name, strings.ReplaceAll(string(block[1]), "IMAGE", "boxed"))
}

func (s *site) bindContainers() {
	script := `mkdir -p /root/image/bin; cp /usr/bin/busybox boxed /root/image/bin; tar -cf /root/image.tar -C /root/image .; systemctl start docker
		for engine in docker podman; do $engine import -c 'CMD ["/bin/boxed"]' - boxed </root/image.tar; done
	`
	for _, name := range []string{"/etc/app/compose.yaml", "/etc/systemd/system/app.slice", "/etc/systemd/system/app.service", "/etc/systemd/system/pod.service"} {
		script += s.fileOfRecipe(name)
	}
	for _, command := range []string{"systemctl daemon-reload", "systemctl add-wants tarn-share@app.target app.service", "systemctl add-wants tarn-share@app.target pod.service"} {
		s.standsOn(programs, command)
		script += command + "\n"
	}
	s.together(s1.runs(script+"systemctl start app.service pod.service"), s2.runs(script))
	s.bothWrite(s1)
}

// bothWrite waits until the containers of both engines have confirmed a new write, and returns their processes.
func (s *site) bothWrite(m machine) string {
	s.t.Helper()
	since := s.quiet(m, "date +%s")
	for _, unit := range []string{"app", "pod"} {
		s.until(m, "journalctl -o cat -u "+unit+".service --since @"+since+" | grep -m 1 confirmed")
	}
	return s.until(m, "test $(pgrep -cx boxed) = 2 && pgrep -x boxed")
}

// refusedBesideAContainer has a container without an open file, which has only the member.
func (s *site) refusedBesideAContainer() {
	s.sh(s1, "tarn -q snapshot create app before --wait")
	id := s.quiet(s1, "docker run -d --name other --network none -v /tank/app/db:/db boxed /bin/busybox sleep 9999 2>/dev/null")
	running := s.bothWrite(s1)
	for _, command := range []string{"promote app --to s2", "share revert app before --wait"} {
		s.says(s.sh(s1, "! tarn "+command), "docker-"+id+".scope", `its own mount at "/db"`)
	}
	if now := s.bothWrite(s1); now != running {
		s.t.Errorf("the bound containers had the processes %q, and now have %q", running, now)
	}
	s.sh(s1, "docker rm -f other")
}

// deletionIsRefused has a service with private mounts beside a share of its own.
func (s *site) deletionIsRefused() {
	s.sh(s1, "zfs create tank/one; tarn replicate tank/one --to s2")
	s.until(s2, "mountpoint /tank/one")
	s.sh(s2, "systemd-run --unit reader --service-type exec -p BindReadOnlyPaths=/tank/one:/srv sleep infinity")
	s.says(s.sh(s1, "! tarn replica delete one/s2 --yes"), "reader.service")
	s.sh(s2, "systemctl stop reader")
	s.sh(s1, "tarn replica delete one/s2 --yes --wait")
	s.sh(s1, "systemd-run --unit reader --service-type exec -p BindReadOnlyPaths=/tank/one:/srv sleep infinity")
	s.says(s.sh(s1, "tarn share delete one --yes --wait 2>&1"), "`zfs destroy -r tank/one`") // it stays mounted, so nothing is in the way
	s.sh(s1, "mountpoint /tank/one; systemctl is-active reader; systemctl stop reader; zfs destroy -r tank/one")
}

func (s *site) moveContainers(from, to machine) {
	s.until(from, "tarn replica show app/"+string(to)+" | grep 'state .* in_sync'")
	s.sh(from, "tarn group promote app --to "+string(to)+" --wait"+slowStop+"; ! pgrep -x boxed")
	s.bothWrite(to)
	s.hasConfirmedWrites(to, from)
}

// hasConfirmedWrites compares the lines in the share with those that the containers on a machine have printed.
func (s *site) hasConfirmedWrites(owner, writer machine) {
	s.t.Helper()
	said := s.quiet(writer, "journalctl -o cat -u app.service -u pod.service | grep -o 'confirmed [0-9]*'")
	stored := s.quiet(owner, "cat /tank/app/db/lines")
	for line := range strings.SplitSeq(said, "\n") {
		if !strings.Contains(stored, line) {
			testenv.Broken(s.t, "%s lacks the line %q of %s", owner, line, writer)
		}
	}
}

// rebootWithFullParent leaves no room for the member's mountpoint, if that had to be made again.
func (s *site) rebootWithFullParent() {
	s.sh(s1, `zfs create tank/app/full; zfs create tank/app/full/mail`)
	s.until(s1, "test $(tarn group show app | grep -c ' yes .*s2 in_sync') = 4")
	s.sh(s1, `zfs set refquota=2M tank/app/full; ! dd if=/dev/urandom of=/tank/app/full/big bs=128k count=200 conv=fsync
		zpool sync; ! mkdir /tank/app/full/more`)
	s.do("reboot", string(s1))
	s.bothWrite(s1)
	s.sh(s1, "for pid in $(pgrep -x boxed); do grep ' /data/full/mail ' /proc/$pid/mountinfo || exit 1; done")
	s.hasConfirmedWrites(s1, s1)
}

// containersDieWithTheLease freezes the agent and Docker, so that only the dead-man can end the containers.
func (s *site) containersDieWithTheLease() {
	since := s.sh(s1, "date +%s; touch /tank/app/stubborn")
	s.until(s1, "test $(journalctl --since @"+since+" -o cat -u app.service -u pod.service | grep -c stubborn) -ge 2")
	s.sh(s1, "rm /tank/app/stubborn; systemctl service-watchdogs no; for unit in tarn-agent docker containerd; do systemctl kill -s STOP --kill-whom=main $unit; done")
	s.until(s1, "! grep tank/app /proc/mounts")
	// An emulated machine needs seconds for each systemctl. systemd itself would kill Docker's container only after 90 s.
	const search = "pgrep -ax boxed --runstates R,S,D"
	if alive := s.sh(s1, "while [ $SECONDS -lt 45 ] && "+search+" >/dev/null; do sleep 1; done; "+search+" || true"); alive != "" {
		testenv.Broken(s.t, "containers outlive the lease: %s", alive)
	}
	s.sh(s1, "systemctl kill -s CONT --kill-whom=main docker containerd; systemctl kill -s KILL --kill-whom=main tarn-agent")
	s.bothWrite(s1)
	s.hasConfirmedWrites(s1, s1)
}

// startBesideAHungMount restarts the daemons that could end the hang of their machines' own mounts.
func (s *site) startBesideAHungMount() {
	const mount = `for dir in /mnt /home; do mount -t nfs -o vers=4.2,actimeo=0 s1:/tank/app $dir
		setsid -f sleep infinity <$dir/db/member >/dev/null 2>&1; done; grep ' /home/db ' /proc/mounts`
	const hangs = "! timeout -s KILL 10 stat /home/db/member && "
	s.together(s2.runs(mount), client.runs(mount))
	s.do("cable", string(s1), "down")
	s.together(s2.runs(hangs+"timeout 240 systemctl restart tarn-controlplane tarn-agent"), client.runs(hangs+"timeout 240 systemctl restart tarn-controlplane"))
	s.until(s2, "tarn host list | grep 's1 .*down'")
}
