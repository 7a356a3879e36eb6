package units

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tarn/zfs"
)

// scripted returns targets with a script for systemctl, and the directory with its calls. test/deploy has the real one.
func scripted(t *testing.T) (Targets, string) {
	dir := t.TempDir()
	script := `#!/bin/sh
shift; printf '%s\n' "$*" >>` + dir + `/calls
case "$*" in
show*target) printf '%s\n' Id=t.target ActiveState=active 'BoundBy=db.service app.slice "a\\x2db.service"' ;;
show*db.service*) test ! -e ` + dir + `/one-answer && printf '%s\n' Id=db.service ActiveState=deactivating ConsistsOf=db.service '' Id=app.slice ActiveState=active '' 'Id=a\x2db.service' ActiveState=failed ;;
esac`
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return Targets{Dir: filepath.Join(dir, "links")}, dir
}

func TestOnlyUnboundContainersAreNamed(t *testing.T) {
	targets, _ := scripted(t)
	all := []zfs.Container{
		{Label: "slice", Units: []string{"app.slice", "docker-1.scope"}}, {Label: "service", Units: []string{"system.slice", "db.service"}},
		{Label: "other", Units: []string{"system.slice", "docker-2.scope"}}, {Label: "none"},
	}
	if err := targets.Start(t.Context(), "r1", "db"); err != nil {
		t.Fatal(err)
	}
	for replica, want := range map[string]string{"r1": "other none", "r2": "slice service other none"} {
		if got, err := targets.withoutBound(t.Context(), replica, all); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q: %v", replica, got, want, err)
		}
	}
}

func TestTargetsFollowTheirReplicas(t *testing.T) {
	targets, dir := scripted(t)
	ctx := t.Context()
	err := errors.Join(
		targets.Start(ctx, "r1", "my-db"), targets.Start(ctx, "r1", "my-db"),
		targets.Start(ctx, "r2", "my-db"), targets.Stop(ctx, "r2"), targets.Start(ctx, "r2", strings.Repeat("ä", 100)),
		targets.Start(ctx, "r1", "../a b"), targets.Kill(ctx, "r1"), Targets{}.Start(ctx, "r3", "x"),
	)
	calls, _ := os.ReadFile(filepath.Join(dir, "calls"))
	const renamed, show = `tarn-share@\x2e.\x2fa\x20b.target`, "show --property=Id,ActiveState,BoundBy,ConsistsOf "
	want := strings.Join([]string{
		"start --no-block tarn-share@my-db.target", "is-active tarn-share@my-db.target", "stop tarn-share@my-db.target", "start --no-block " + renamed,
		"stop --no-block " + renamed, show + renamed, show + `db.service app.slice a\x2db.service`, "kill --signal=KILL db.service app.slice", "",
	}, "\n")
	stop := "stop --no-block " + renamed + "\n" // it runs beside the first question
	if calls := strings.Replace(string(calls), show+renamed+"\n"+stop, stop+show+renamed+"\n", 1); err != nil || calls != want {
		t.Errorf("%v; the calls are\n%s\nwant\n%s", err, calls, want)
	}
}

func TestBoundUnitsDieAtTheFirstAnswer(t *testing.T) {
	targets, dir := scripted(t)
	targets.cgroups = filepath.Join(dir, "cgroup")
	want := map[string]string{
		"app.slice": "1", "system.slice/db.service": "1", "system.slice/other.service": "", "system.slice": "",
		"user.slice/user@0.service/app.slice": "",
	}
	for group := range want {
		at := filepath.Join(targets.cgroups, group)
		if err := errors.Join(os.MkdirAll(at, 0o755), os.WriteFile(at+"/cgroup.kill", nil, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(targets.Start(t.Context(), "r1", "db"), os.WriteFile(dir+"/one-answer", nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	if err := targets.Kill(t.Context(), "r1"); err == nil {
		t.Error("the failure of the second question is not reported")
	}
	for group, written := range want {
		if got, _ := os.ReadFile(filepath.Join(targets.cgroups, group, "cgroup.kill")); string(got) != written {
			t.Errorf("%s got %q, want %q", group, got, written)
		}
	}
}

func TestLXCContainersDieWithTheirUnits(t *testing.T) {
	root := t.TempDir()
	want := map[string]string{"lxc.payload.web": "1", "lxc.payload.web-1": "", "lxc.payload.db": "", "lxc/101": "1", "lxc/102": "", "lxc": ""}
	for group := range want {
		at := filepath.Join(root, group)
		if err := errors.Join(os.MkdirAll(at, 0o755), os.WriteFile(at+"/cgroup.kill", nil, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	killUnits(root, []string{"lxc@web.service", "pve-container@101.service", "db.service"})
	for group, written := range want {
		if got, _ := os.ReadFile(filepath.Join(root, group, "cgroup.kill")); string(got) != written {
			t.Errorf("%s got %q, want %q", group, got, written)
		}
	}
}
