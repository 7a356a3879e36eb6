package zfs

import (
	"errors"
	"strings"
	"testing"

	"tarn/internal/mounts"
)

func TestUnitsOfAControlGroup(t *testing.T) {
	for cgroup, want := range map[string]string{
		"0::/app.slice/docker-1.scope\n":                                         "app.slice docker-1.scope",
		"0::/system.slice/pod.service/libpod-payload-1\n":                        "system.slice pod.service",
		"0::/user.slice/user-1000.slice/user@1000.service/app.slice/box.scope\n": "user.slice user-1000.slice user@1000.service",
		"1:name=systemd:/x\n0::/_cpu.slice/a.service\n":                          "cpu.slice a.service",
		"0::/lxc.payload.c1/system.slice/db.service\n":                           "lxc@c1.service",
		"0::/lxc/101/ns/system.slice/db.service\n":                               "pve-container@101.service",
		"0::/lxc.monitor.c1\n":                                                   "",
		"0::/\n":                                                                 "",
		"":                                                                       "",
	} {
		if got := strings.Join(unitsOf(cgroup), " "); got != want {
			t.Errorf("%q has the units %q, want %q", cgroup, got, want)
		}
	}
}

func TestAnOpenDatasetNamesItsContainers(t *testing.T) {
	others := []namespace{
		{pid: 1 << 30, table: mounts.Parse("7 1 0:40 / /data rw - zfs tank/a rw\n")},
		{pid: 1<<30 + 1, table: mounts.Parse("8 1 0:41 / /other rw - zfs tank/b rw\n")},
	}
	if err := stillOpen("tank/a", others); !errors.Is(err, ErrBusy) || !strings.Contains(err.Error(), `"/data"`) || strings.Contains(err.Error(), "/other") {
		t.Errorf("the error is %v", err)
	}
}
