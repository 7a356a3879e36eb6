package main

import (
	"fmt"
	"slices"
	"strings"
)

// suite is a list of steps that run one after the other, with nothing beside them.
type suite struct {
	name  string
	steps []step
	// installs names the sets of test/packages that the steps need.
	installs []string
	// fresh gives each run a new seed.
	fresh bool
}

// step is one run of go test, or another command.
type step struct {
	name string
	// command is a shell command that replaces go test. If it runs gotestsum, the other fields say how one
	// of its tests is repeated.
	command string

	// packages are patterns of go list, separated by spaces. The packages of except are left out.
	packages, except string
	// run and skip match whole names of top-level tests. An empty run matches all.
	run, skip string
	// short passes -short, under which tests may skip. Any other step fails if one of its tests does.
	short, race bool
	// env and flags are for go test, and args for the test binary. The shell expands them.
	env, flags, args string
	// onlyIf is for a step that needs files from outside of the repository.
	onlyIf condition
}

// condition is a shell command that has to succeed, and the line for the results if it does not. The zero value holds.
type condition struct{ command, otherwise string }

// skipped matches the tests that the step leaves out.
func (s step) skipped() string {
	all := slices.Concat(kernelOnly, measurements, parts)
	if s.skip != "" {
		all = append(all, s.skip)
	}
	return whole(strings.Join(all, "|"))
}

func whole(names string) string { return "^(" + names + ")$" }

// line returns the shell command of the whole step. goTest stands for go test.
func (s step) line(goTest string) string {
	if s.command != "" {
		return s.command
	}
	selection := fmt.Sprintf("-skip '%s' ", s.skipped())
	if s.run != "" {
		selection += fmt.Sprintf("-run '%s' ", whole(s.run))
	}
	if s.except == "" {
		return s.test(goTest, selection+s.packages)
	}
	return s.test(goTest, selection+fmt.Sprintf(`$(go list %s | grep -vxF "$(go list %s)")`, s.packages, s.except))
}

// alone returns the shell command that runs one top-level test of the step, or its package if it has no name.
func (s step) alone(goTest string, t testID) string {
	if t.name == "" {
		return s.test(goTest, t.pkg)
	}
	return s.test(goTest, fmt.Sprintf("-run '^%s$' %s", t.name, t.pkg))
}

// test puts the step's settings around a selection of tests. The time limit only ends a test that hangs.
func (s step) test(goTest, selection string) string {
	env, flags := s.env, "-count=1 -vet=off -timeout 40m "+s.flags
	if s.race { // without GORACE, each process that a test starts sleeps for a second at its end
		env, flags = env+" CGO_ENABLED=1 GORACE=atexit_sleep_ms=0", flags+" -race"
	}
	if s.short {
		flags += " -short"
	}
	if s.args != "" {
		selection += " -args " + s.args
	}
	return strings.Join(strings.Fields(strings.Join([]string{env, goTest, flags, selection}, " ")), " ")
}
