// Package testenv decides whether a test that needs more than Go runs on this machine.
//
// With -short (make test) such a test is always skipped, so that the suite takes the same time
// on every machine. Otherwise it is skipped only if its requirement is missing, and with
// TARN_REQUIRE_ALL=1 it fails instead. Imported by tests only.
package testenv

import (
	"os"
	"os/exec"
	"testing"
)

// Require skips or fails the test unless the requirement is met. A non-nil missing says why it is not.
func Require(t testing.TB, requirement string, missing error) {
	t.Helper()
	switch {
	case testing.Short():
		t.Skipf("needs %s: make test-all runs it", requirement)
	case missing == nil:
	case os.Getenv("TARN_REQUIRE_ALL") == "1":
		t.Fatalf("needs %s, and TARN_REQUIRE_ALL=1 forbids skipping: %v", requirement, missing)
	default:
		t.Skipf("needs %s (test/packages names the Debian packages): %v", requirement, missing)
	}
}

// Programs requires programs, each given by its name in PATH or by its path.
func Programs(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		_, err := exec.LookPath(program)
		Require(t, program, err)
	}
}

// Root skips the test for an ordinary user, even with TARN_REQUIRE_ALL=1: installing does not help there.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root: make test-all runs it")
	}
	Require(t, "root", nil)
}
