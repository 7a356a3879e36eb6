package units

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestTargetsFollowTheirReplicas has a script for systemctl; test/deploy has the real one.
func TestTargetsFollowTheirReplicas(t *testing.T) {
	dir := t.TempDir()
	script := `#!/bin/sh
shift; printf '%s\n' "$*" >>` + dir + `/calls
case "$*" in
show*target) printf '%s\n' Id=t.target ActiveState=active 'BoundBy=db.service app.slice "a\\x2db.service"' ;;
show*db.service*) printf '%s\n' Id=db.service ActiveState=deactivating ConsistsOf=db.service '' Id=app.slice ActiveState=active '' 'Id=a\x2db.service' ActiveState=failed ;;
esac`
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	targets, ctx := Targets{Dir: filepath.Join(dir, "links")}, t.Context()
	err := errors.Join(
		os.WriteFile(filepath.Join(dir, "systemctl"), []byte(script), 0o755),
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
	if err != nil || string(calls) != want {
		t.Errorf("%v; the calls are\n%s\nwant\n%s", err, calls, want)
	}
}
