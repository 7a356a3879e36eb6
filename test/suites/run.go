package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// maxSecondTries is how many failed tests one run of the gate repeats.
const maxSecondTries = 5

// runner runs steps in a directory.
type runner struct {
	dir string
	out io.Writer
	// goTest is the command that takes the arguments of go test, and writes its events to $GOTESTSUM_JSONFILE.
	goTest string
	// secondTries is how many more failed tests may run once more.
	secondTries int
}

// result is the outcome of a step. A command without Go tests counts as one test.
type result struct {
	name            string
	took            time.Duration
	seed            uint64
	passed, skipped int
	flaky           []testID
	failures        []failure
	// notRun says why the step was left out.
	notRun string
}

func (r result) failed() bool { return len(r.failures) > 0 }

type failure struct {
	name    string
	message []string
	// repeat is the shell command that runs it again.
	repeat string
}

// runSuite runs all steps of a suite, also those after a failed one.
func (r *runner) runSuite(s suite, seed uint64) (results []result) {
	env := fmt.Sprintf("RAPID_SEED=%d TARN_REQUIRE_ALL=1", seed)
	if s.name != gate.name {
		env += " TARN_TIMED=1"
	}
	for _, set := range s.installs {
		if res := r.runStep(s.name+"/packages", step{command: "test/install " + set}, env); res.failed() {
			return []result{res}
		}
	}
	for _, st := range s.steps {
		res := r.runStep(strings.TrimSuffix(s.name+"/"+st.name, "/"), st, env)
		res.seed = seed
		results = append(results, res)
	}
	return results
}

func (r *runner) runStep(name string, s step, env string) result {
	if _, _, err := r.shell(env, s.onlyIf.command); err != nil && s.onlyIf.command != "" {
		return result{name: name, skipped: 1, notRun: s.onlyIf.otherwise}
	}
	began, res := time.Now(), result{name: name}
	fmt.Fprintf(r.out, "\n== %s (%s)\n", name, began.Format(time.TimeOnly))
	outcomes, printed, err := r.shell(env, s.line(r.goTest))
	bad := res.count(s, outcomes)
	for _, o := range bad {
		if len(bad) <= maxSecondTries && mayTryAgain(o, outcomes) && r.passesAlone(s, env, o.testID) {
			res.passed, res.flaky = res.passed+1, append(res.flaky, o.testID)
			continue
		}
		res.failures = append(res.failures, failure{o.title(), o.message(), env + " " + s.alone("go test -v", o.testID)})
	}
	switch repeat := env + " " + s.line("go test"); {
	case len(bad) > 0:
	case err != nil:
		res.failures = []failure{{fmt.Sprintf("%s: %v", name, err), printed, repeat}}
	case res.passed == 0 && s.command == "":
		res.failures = []failure{{name + " has run no test", nil, repeat}}
	case len(outcomes) == 0:
		res.passed = 1
	}
	res.took = time.Since(began)
	return res
}

// count counts the tests that passed or were allowed to skip, and returns the others. It returns a failed
// package, too, if none of its tests explains the failure.
func (r *result) count(s step, outcomes []*outcome) (bad []*outcome) {
	for _, o := range outcomes {
		switch {
		case o.name == "":
		case o.provedNothing() && s.short:
			r.skipped++
		case o.verdict == passed && !o.provedNothing():
			r.passed++
		default:
			bad = append(bad, o)
		}
	}
	for _, o := range outcomes {
		explained := slices.ContainsFunc(bad, func(b *outcome) bool { return b.pkg == o.pkg })
		if o.name == "" && (o.verdict == failed || o.verdict == unfinished) && !explained {
			bad = append(bad, o)
		}
	}
	return bad
}

func (o *outcome) title() string {
	name := testID{o.pkg, cmp.Or(o.firstFailed, o.name)}.String()
	switch {
	case o.provedNothing():
		return name + " was skipped"
	case o.verdict == unfinished:
		return name + " did not finish"
	}
	return name
}

// mayTryAgain allows a second try for an ordinary failure, in a package that ran to its end without a grave one.
func mayTryAgain(o *outcome, all []*outcome) bool {
	return o.name != "" && o.verdict == failed && !slices.ContainsFunc(all, func(other *outcome) bool {
		return other.pkg == o.pkg && (other.grave && other.verdict != passed || other.verdict == unfinished)
	})
}

// passesAlone uses up a second try, if one is left.
func (r *runner) passesAlone(s step, env string, t testID) bool {
	if r.secondTries == 0 {
		return false
	}
	r.secondTries--
	fmt.Fprintf(r.out, "\n== %s runs once more, by itself\n", t)
	outcomes, _, err := r.shell(env, s.alone(r.goTest, t))
	return err == nil && slices.ContainsFunc(outcomes, func(o *outcome) bool { return o.testID == t && o.verdict == passed && !o.provedNothing() })
}

// shell runs a command line, and returns the outcomes of its Go tests and the last lines that it printed.
func (r *runner) shell(env, line string) (outcomes []*outcome, printed []string, err error) {
	dir, err := os.MkdirTemp("", "tarn-suites-")
	if err != nil {
		return nil, nil, err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // a temporary file
	events := filepath.Join(dir, "events.json")
	var text bytes.Buffer
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", line)
	cmd.Dir, cmd.Stdout = r.dir, io.MultiWriter(r.out, &text)
	cmd.Stderr, cmd.WaitDelay = cmd.Stdout, time.Minute // a process that a test has left behind may hold the pipe
	// make would pass the variables of its own command line, such as SEED, to the make of a step.
	cmd.Env = slices.Concat(os.Environ(), strings.Fields(env), []string{"GOTESTSUM_JSONFILE=" + events, "MAKEFLAGS=", "MAKELEVEL=", "SEED=", "RAPID_NOFAILFILE=1"})
	err = cmd.Run()
	outcomes, readErr := readOutcomes(events)
	lines := strings.Split(strings.TrimSpace(text.String()), "\n")
	return outcomes, lines[max(0, len(lines)-messageLines):], cmp.Or(err, readErr)
}
