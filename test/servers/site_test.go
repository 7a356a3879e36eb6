package servers

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"tarn/internal/testenv"
)

var (
	keptMachines = flag.String("machines", os.Getenv("TARN_MACHINES"), "directory of machines that stay after the test")
	builtDebs    = flag.String("packages", "", "directory with tarn_*.deb, also in released and older, which are built otherwise")
)

const (
	root = "../.."
	// patience is how long a condition may take on these slow machines.
	patience = 6 * time.Minute
)

// site is machines on one switch. Its subtests run one after the other, and stop at the first fatal error.
type site struct {
	t             *testing.T
	dir, packages string
	token         string // that was printed last
	halted        bool   // a step has not reached its end
}

func newSite(t *testing.T, withRelease bool) *site {
	if os.Getenv("TARN_SERVERS") == "" {
		t.Skip("skipped: boots servers in QEMU, as root; run make suite-servers-clients or another row")
	}
	s := &site{t: t, dir: *keptMachines, packages: *builtDebs}
	if s.packages == "" {
		s.packages = buildPackages(t, withRelease)
	}
	if s.dir == "" {
		s.dir = filepath.Join(t.TempDir(), "m")
		t.Cleanup(func() { _, _ = s.machines(context.Background(), "down") })
	}
	if _, err := os.Stat(filepath.Join(s.dir, "switch")); err != nil {
		s.do("up")
	}
	return s
}

func buildPackages(t *testing.T, withRelease bool) string {
	dir := t.TempDir()
	if out, err := exec.Command("make", "-C", root, "deb", "DIST="+dir).CombinedOutput(); err != nil {
		t.Fatalf("build the package: %v\n%s", err, out)
	}
	if withRelease {
		testenv.BuildRelease(t, root, testenv.LastRelease, "0.9.0", filepath.Join(dir, "released"))
		testenv.BuildRelease(t, root, testenv.RefusedRelease, "0.8.0", filepath.Join(dir, "older"))
	}
	return dir
}

// step runs a subtest, unless an earlier one has not reached its end.
func (s *site) step(name string, run func()) {
	parent := s.t
	if s.halted {
		return
	}
	parent.Run(name, func(t *testing.T) {
		s.t, s.halted = t, true
		t.Cleanup(func() { s.t = parent; s.logJournals(t) })
		run()
		s.halted = false
	})
}

// lastMessages has those of the dead-man apart, since the helper's soon push them out.
const lastMessages = "dmesg -T | tail -n 15; journalctl -b -n 20 -o short-iso -u tarn-deadman; journalctl -b -n 120 -o short-iso -u 'tarn-*' -u 'nfs-*'"

// logJournals shows the last messages of the machines if a test has failed.
func (s *site) logJournals(t *testing.T) {
	if !t.Failed() {
		return
	}
	for _, m := range []machine{s1, s2, client} {
		out, _ := s.machines(context.Background(), m.runs(lastMessages)...)
		t.Logf("the journal of %s:\n%s", m, out)
	}
}

func (s *site) machines(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "test/servers/machines", append([]string{s.dir}, args...)...)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "PACKAGES="+s.packages, "LIMIT=1200") // seconds; a recovery needs over ten minutes
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s *site) do(args ...string) string {
	s.t.Helper()
	begun := time.Now()
	out, err := s.machines(s.t.Context(), args...)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
	s.t.Logf("%s (%s)\n%s", strings.Join(args, " "), time.Since(begun).Round(time.Second), out)
	return out
}

// together runs a command of the script machines for each list of arguments, all at once.
func (s *site) together(commands ...[]string) []string {
	s.t.Helper()
	begun, outs, errs := time.Now(), make([]string, len(commands)), make([]error, len(commands))
	var all sync.WaitGroup
	for i, args := range commands {
		all.Go(func() { outs[i], errs[i] = s.machines(s.t.Context(), args...) })
	}
	all.Wait()
	if s.t.Logf("%q (%s)\n%s", commands, time.Since(begun).Round(time.Second), strings.Join(outs, "\n")); errors.Join(errs...) != nil {
		s.t.Fatal(errs)
	}
	return outs
}

// machine is the name of a machine: s1 to s9, at 192.0.2.1 to 192.0.2.9.
type machine string

const s1, s2, client machine = "s1", "s2", "s9"

func (m machine) boots(options ...string) []string {
	return append([]string{"add", string(m), string(m[1:])}, options...)
}

func (m machine) runs(script string) []string {
	return []string{"sh", string(m), "set -e; cd /opt; " + script}
}

func (s *site) sh(m machine, script string) string {
	s.t.Helper()
	out := s.do(m.runs(script)...)
	if token := regexp.MustCompile(`tarn1\.\S+`).FindString(out); token != "" {
		s.token = token
	}
	return out
}

// types runs a command that has to stand on a page of the manual, and answers its questions.
func (s *site) types(m machine, page, command string, answers ...string) string {
	s.t.Helper()
	s.standsOn(page, command)
	if len(answers) > 0 {
		command = "printf '%s\\n' " + strings.Join(answers, " ") + " | " + command
	}
	return s.sh(m, strings.ReplaceAll(command, "TOKEN", s.token))
}

func (s *site) standsOn(page, command string) {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "docs", page))
	if err != nil || !strings.Contains(string(text), "\n"+command+"\n") {
		s.t.Errorf("docs/%s lacks the line %q: %v", page, command, err)
	}
}

// until repeats a condition on a machine until it holds.
func (s *site) until(m machine, condition string) string {
	s.t.Helper()
	script := fmt.Sprintf("until out=$({ %s; } 2>&1); do [ $SECONDS -lt %.0f ] || { echo \"$out\"; tarn status || true; exit 1; }; sleep 3; done; echo \"$out\"", condition, patience.Seconds())
	return s.sh(m, script)
}

func (s *site) says(out string, want ...string) {
	s.t.Helper()
	for _, w := range want {
		if !strings.Contains(out, w) {
			s.t.Errorf("%q is not in:\n%s", w, out)
		}
	}
}

// pair sets up s1 and s2 with the commands of a page.
func (s *site) pair(page string) {
	s.t.Helper()
	s.types(s1, page, "tarn setup --pool tank")
	s.types(s2, page, "tarn setup --join TOKEN --pool tank")
}

const lengthenLeases = `sed -i 's/^duration = "20s"/duration = "90s"/; s/^wait = "25s"/wait = "95s"/' /etc/tarn/{controlplane,agent}.toml
	systemctl restart tarn-controlplane`

// longerLeases gives emulated servers the time to stop a share before their dead-men do.
func (s *site) longerLeases(servers ...machine) {
	s.t.Helper()
	for _, m := range servers {
		s.sh(m, lengthenLeases)
	}
	for _, m := range servers {
		s.sh(m, "systemctl restart tarn-agent")
	}
	s.until(servers[0], "tarn check")
}

// install is the command that installs the package. Indexing the manual pages would take longer.
const install = "rm -f /var/lib/man-db/auto-update; dpkg -i tarn_*.deb"

// serviceAddresses gives both servers the pool of addresses that the manual has.
func (s *site) serviceAddresses() {
	const page = twoServers
	const tag = "tarn setup --interface eth0 --tag front"
	s.standsOn(page, tag)
	s.together(s1.runs(tag), s2.runs(tag))
	s.types(s1, page, "tarn address-pool create front --prefix 192.0.2.0/24 --range 192.0.2.200-192.0.2.219")
}

// address gives a share a service address.
func (s *site) address(share, ip string) {
	s.t.Helper()
	s.sh(s1, "tarn -q share set "+share+" --address "+ip)
}
