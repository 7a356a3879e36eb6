package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"tarn/internal/testenv"
)

// testID names a top-level test, or a package if name is empty.
type testID struct{ pkg, name string }

func (t testID) String() string { return strings.TrimSuffix(t.pkg+"."+t.name, ".") }

// verdict is how a test has ended. The values are the actions of go test -json.
type verdict string

const (
	unfinished verdict = ""
	passed     verdict = "pass"
	failed     verdict = "fail"
	skipped    verdict = "skip"
)

// event is a line of go test -json.
type event struct{ Action, Package, Test, Output, Key string }

// outcome is the run of a top-level test with its subtests, or of a package outside of its tests.
type outcome struct {
	testID
	verdict verdict
	// subtests counts the verdicts of the subtests.
	subtests map[verdict]int
	// firstFailed is the full name of the test that failed first. A subtest ends before its parent.
	firstFailed string
	output      []event
	// grave marks a data race, a panic, lost data or two writers.
	grave, raced bool
}

const raceReport = "WARNING: DATA RACE"

// readOutcomes reads a file of events. A command that ran no go test has left none.
func readOutcomes(path string) (all []*outcome, err error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	byID := map[testID]*outcome{}
	for events := json.NewDecoder(f); ; {
		var e event
		if err := events.Decode(&e); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return all, fmt.Errorf("read the events of go test: %w", err)
		}
		if e.Package == "" { // the compiler's output; the package fails by an event of its own
			continue
		}
		name, _, _ := strings.Cut(e.Test, "/")
		id := testID{e.Package, name}
		if byID[id] == nil {
			byID[id] = &outcome{testID: id, subtests: map[verdict]int{}}
			all = append(all, byID[id])
		}
		byID[id].add(e)
	}
}

func (o *outcome) add(e event) {
	switch v := verdict(e.Action); {
	case e.Action == "output":
		o.output, o.grave = append(o.output, e), o.grave || isCrash(e.Output)
		o.raced = o.raced || strings.Contains(e.Output, raceReport)
	case e.Action == "attr":
		o.grave = o.grave || e.Key == testenv.BrokenPromise
	case v == passed || v == failed || v == skipped:
		if v == failed && o.firstFailed == "" {
			o.firstFailed = e.Test
		}
		if e.Test == o.name {
			if o.verdict = v; o.raced { // go test does not notice the race of a child process
				o.verdict = failed
			}
		} else {
			o.subtests[v]++
		}
	}
}

// isCrash reports whether a line begins the report of a data race or a panic, also one of a child process.
func isCrash(line string) bool {
	return slices.ContainsFunc([]string{raceReport, "panic: ", "fatal error: "}, func(s string) bool { return strings.Contains(line, s) })
}

// provedNothing reports whether a test was skipped, or all of its subtests were.
func (o *outcome) provedNothing() bool {
	return o.verdict == skipped || o.verdict == passed && o.subtests[skipped] > 0 && o.subtests[passed] == 0
}

// message returns the lines that the failed test has printed itself, without the logs of its servers.
// After a data race or a panic it returns the report of that.
func (o *outcome) message() (lines []string) {
	crash := slices.IndexFunc(o.output, func(e event) bool { return isCrash(e.Output) })
	for _, e := range o.output[max(crash, 0):] {
		line := strings.TrimRight(e.Output, "\n")
		framing := strings.HasPrefix(line, "=== ") || strings.HasPrefix(strings.TrimSpace(line), "--- ")
		own := crash >= 0 || o.firstFailed == "" || e.Test == o.firstFailed
		if own && !framing && strings.TrimSpace(line) != "" && !strings.Contains(line, " level=") {
			lines = append(lines, line)
		}
	}
	if crash >= 0 {
		return lines[:min(len(lines), messageLines)]
	}
	return lines
}
