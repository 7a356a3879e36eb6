package main

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tarn/internal/testenv"
)

// sample has tests that fail at their first run only, so that a second try would pass.
var sample = `package sample

import ("fmt"; "os"; "testing")

func first(t *testing.T) bool { return os.Mkdir(t.Name()[len("Test"):]+".ran", 0o700) == nil }
func flake(t *testing.T)      { if first(t) { t.Error("just once") } }

func TestGood(t *testing.T)    {}
func TestFlaky1(t *testing.T)  { flake(t) }
func TestFlaky2(t *testing.T)  { flake(t) }
func TestPanic(t *testing.T)   { if first(t) { panic("boom") } }
func TestExit(t *testing.T)    { if first(t) { os.Exit(3) } }
func TestRace(t *testing.T)    { if first(t) { fmt.Println("WARNING: DATA RACE") } }
func TestLost(t *testing.T)    { if first(t) { t.Run("sub", func(t *testing.T) { t.Attr("` + testenv.BrokenPromise + `", "true"); t.Error("a write is gone") }) } }
func TestSkip(t *testing.T)    { t.Skip("no pool") }
func TestSkipAll(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Skip("no pool") }) }
func TestBad(t *testing.T) {
	t.Run("fine", func(t *testing.T) { t.Log("not this one") })
	t.Run("sub", func(t *testing.T) {
		for range 100 { t.Log("chatter") }
		t.Error("seed is", os.Getenv("RAPID_SEED"))
		for range 100 { t.Log("time=now level=INFO msg=server") }
	})
}
`

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// lastLines runs a step in the sample's module with the real go test, and returns the end of the results.
func lastLines(t *testing.T, s step, secondTries int) string {
	t.Helper()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "go.mod"), "module sample\n\ngo 1.25\n")
	write(t, filepath.Join(dir, "sample_test.go"), sample)
	write(t, filepath.Join(dir, "broken", "broken_test.go"), "package broken\n\nvar _ int = true\n")
	r := &runner{dir: dir, out: io.Discard, goTest: `sh -c 'go test -json "$@" >"$GOTESTSUM_JSONFILE"' -`, secondTries: secondTries}
	var out strings.Builder
	printResults(&out, r.runSuite(suite{name: "gate", steps: []step{s}}, 77))
	lines := slices.Collect(strings.Lines(out.String()))
	return strings.Join(lines[max(0, len(lines)-39):], "") // make adds one
}

func TestVerdicts(t *testing.T) {
	of := func(run string) step { return step{packages: ".", run: run} }
	for name, c := range map[string]struct {
		step  step
		tries int
		want  []string
	}{
		"a flaky test passes, and is named": {of("TestGood|TestFlaky1"), 5, []string{"\nFLAKY sample.TestFlaky1\n", "\n2 passed, 0 failed, 0 skipped\n"}},
		"a suite has no second try":         {of("TestFlaky1"), 0, []string{"just once", "\n0 passed, 1 failed"}},
		"second tries run out":              {of("TestFlaky.*"), 1, []string{"FLAKY sample.TestFlaky1", "FAILED sample.TestFlaky2", "\n1 passed, 1 failed"}},
		"a panic is final":                  {of("TestPanic"), 5, []string{"panic: boom", "\n0 passed, 1 failed"}},
		"a data race is final":              {of("TestRace"), 5, []string{"DATA RACE", "\n0 passed, 1 failed"}},
		"a lost write is final":             {of("TestLost"), 5, []string{"FAILED sample.TestLost/sub", "a write is gone", "\n0 passed, 1 failed"}},
		"an unfinished test has failed":     {of("TestExit"), 5, []string{"sample.TestExit did not finish", "\n0 passed, 1 failed"}},
		"a skip fails":                      {of("TestSkip.*"), 5, []string{"TestSkip was skipped", "TestSkipAll was skipped", "no pool", "\n0 passed, 2 failed"}},
		"a short step may skip":             {step{packages: ".", run: "TestGood|TestSkip", short: true}, 5, []string{"\n1 passed, 0 failed, 1 skipped"}},
		"a step without tests fails":        {of("TestNone"), 5, []string{"has run no test", "\n0 passed, 1 failed"}},
		"a flaky test hides no build error": {step{packages: "./...", run: "TestFlaky1"}, 5, []string{"FAILED sample/broken", "\n1 passed, 1 failed"}},
		"a command passes":                  {step{command: "true"}, 5, []string{"\n1 passed, 0 failed"}},
		"a command fails":                   {step{command: "echo it broke; false"}, 5, []string{"\nit broke\n", "\n0 passed, 1 failed"}},
		"a failure can be repeated": {of("TestBad"), 5, []string{"FAILED sample.TestBad/sub\n", "seed is 77", "\nseed: 77\n",
			"\nrepeat: RAPID_SEED=77 TARN_REQUIRE_ALL=1 go test -v -count=1 -vet=off -timeout 40m -run '^TestBad$' sample\n"}},
	} {
		t.Run(name, func(t *testing.T) {
			got := lastLines(t, c.step, c.tries)
			for _, want := range c.want {
				if !strings.Contains(got, want) {
					t.Errorf("the results lack %q:\n%s", want, got)
				}
			}
		})
	}
}

func TestNeededSuites(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "README.md"), "")
	for _, args := range []string{"init", "add .", "-c user.name=t -c user.email=t@example.org -c commit.gpgsign=false commit -m first"} {
		if _, err := git(dir, strings.Fields(args)...); err != nil {
			testenv.Require(t, "git", err)
		}
	}
	write(t, filepath.Join(dir, "zfs/dirzfs/internal/tree/new.go"), "")
	for _, file := range []string{"agent/treediff/DESIGN.md", "agent/gluster/a.go", "agent/mirror/b.go"} {
		write(t, filepath.Join(dir, file), "")
	}
	var out strings.Builder
	if err := printNeeded(&out, dir, "HEAD"); err != nil {
		t.Fatal(err)
	}
	want := "risk: make -k suite-writable suite-schedules suite-kernel-writable # writable shares; changed files: 2 " +
		"make -k suite-crashes suite-zfs suite-kernel-conformance # worker, ZFS; changed files: 1 A release"
	if got := strings.Join(strings.Fields(out.String()), " "); !strings.Contains(got, want) {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if err := printNeeded(io.Discard, dir, "nonsense"); err == nil {
		t.Error("a commit that does not exist was accepted")
	}
}

func TestResultsNameAStepThatDidNotRun(t *testing.T) {
	for command, want := range map[string]string{"false": "NOT RUN gate/wire: no recordings\n0 passed, 0 failed, 1 skipped", "true": "FAILED gate/wire"} {
		var out strings.Builder
		r := &runner{dir: t.TempDir(), out: &out}
		printResults(&out, r.runSuite(suite{name: "gate", steps: []step{{name: "wire", command: "false", onlyIf: condition{command, "no recordings"}}}}, 1))
		if !strings.Contains(out.String(), want) {
			t.Errorf("with the condition %s, %q is not in:\n%s", command, want, &out)
		}
	}
}
