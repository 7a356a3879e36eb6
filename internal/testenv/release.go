package testenv

import (
	"os/exec"
	"testing"
)

// LastRelease is the newest released commit. The tests of upgrades build it from the history.
const LastRelease = "455339e8"

// RefusedRelease is the commit of the release before that one, whose machines are refused.
const RefusedRelease = "04762687"

// BuildRelease builds the package of a commit in the history of the repository at root, and puts it into dir.
func BuildRelease(t *testing.T, root, commit, version, dir string) {
	t.Helper()
	const script = `git archive "$0" | tar -xC "$1"; make -C "$1" deb VERSION="$2" DIST="$3" TOOLS="$PWD/.tools/bin"`
	build := exec.Command("sh", "-ec", script, commit, t.TempDir(), version, dir)
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the package of %s: %v\n%s", commit, err, out)
	}
}
