package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// exposure is the most that systemd-analyze security may find in a unit, in tenths: 0 is
// locked up, 100 is a plain root service.
var exposure = map[string]int{
	"tarn-controlplane.service": 14, "tarn-backup.service": 14, "tarn-agent.service": 18, "tarn-helper.service": 48, "tarn-deadman.service": 48,
	"tarn-cover.service": 48,
	"tarn-mail@.service": 68, // it runs only the machine's sendmail, which needs what it has under cron
}

// judgeUnits lets systemd read the installed units, and holds each to its exposure.
func (m *machine) judgeUnits() {
	m.t.Helper()
	units := strings.Fields(m.run("sh", "-c", "ls /usr/lib/systemd/system/tarn-*.service"))
	if out := strings.TrimSpace(m.run("systemd-analyze", append([]string{"verify", "--recursive-errors=no"}, units...)...)); out != "" {
		m.t.Errorf("systemd-analyze verify: %s", out)
	}
	for _, u := range units {
		m.judge(u, exposure[filepath.Base(u)])
	}
	// What the drop-ins add is next to nothing.
	for _, class := range []string{"watchdog", "kernel"} {
		m.run("sh", "-c", `mkdir -p "/tmp/$1" && cat /usr/lib/systemd/system/tarn-deadman.service "/usr/share/tarn/fence/fence-$1.conf" >"/tmp/$1/tarn-deadman.service"`, "sh", class)
		m.judge("/tmp/"+class+"/tarn-deadman.service", exposure["tarn-deadman.service"]+2)
	}
}

// judge holds one unit to its exposure.
func (m *machine) judge(u string, limit int) {
	m.t.Helper()
	out, err := m.try("systemd-analyze", "security", "--offline=true", "--no-pager", fmt.Sprintf("--threshold=%d", limit), u)
	m.t.Logf("%s: %s", u, strings.TrimSpace(out[strings.LastIndex(strings.TrimSpace(out), "\n")+1:]))
	if err != nil {
		m.t.Errorf("%s is more exposed than %d: %v", u, limit, err)
	}
}

// What parseUnit gives is what TestFreshMachine runs.
func TestParseUnit(t *testing.T) {
	got := parseUnit("# c\n[Unit]\nA=1\n[Service]\nB=2\nB=3=4\n")
	if fmt.Sprint(got) != "map[Service:map[B:[2 3=4]] Unit:map[A:[1]]]" {
		t.Errorf("%v", got)
	}
}

// systemd looks a path up when it starts a unit. A device that comes later has to be allowed
// by its number, which is fixed for these two.
func TestDevicesMayComeLater(t *testing.T) {
	for _, unit := range []string{"tarn-helper", "tarn-deadman"} {
		text, err := os.ReadFile("../../deploy/systemd/" + unit + ".service")
		if err != nil {
			t.Fatal(err)
		}
		allowed := parseUnit(string(text))["Service"]["DeviceAllow"]
		for path, number := range map[string]string{"/dev/zfs": "10:249", "/dev/fuse": "10:229"} {
			if !slices.Contains(allowed, path+" rw") || !slices.Contains(allowed, "/dev/char/"+number+" rw") {
				t.Errorf("%s: %s is not allowed by path and number: %v", unit, path, allowed)
			}
		}
	}
}
