package deploy

import (
	"regexp"
	"strings"
	"testing"

	"tarn/internal/testenv"
)

func TestVersionsRiseWithTheHistory(t *testing.T) {
	testenv.Programs(t, "git", "dpkg")
	out := run(t, "sh", "-ec", `version=$(realpath "$0"); cd "$1"; mkdir -p cmd/tarn; printf '0.6.0\r\n' >cmd/tarn/VERSION
		commit() { git -c user.name=test -c user.email=test@localhost commit -q --allow-empty -m test; }
		"$version"; git init -q; commit; "$version"; git tag v0.6.0; "$version"; commit; "$version"`, tree+"/deploy/package/version", t.TempDir())
	if !regexp.MustCompile(`^0\.6\.0\n0\.6\.0~\d{14}\.\w+\n0\.6\.0\n0\.6\.0\+\d{14}\.\w+\n$`).MatchString(out) {
		t.Fatalf("the versions without a history, and before, at and after the tag:\n%s", out)
	}
	former := "0.0~20261230120000.8227943f" // release 0.5
	for _, version := range strings.Fields(out)[1:] {
		run(t, "dpkg", "--compare-versions", former, "lt", version)
		former = version
	}
}
