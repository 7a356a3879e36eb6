package main

import (
	"fmt"
	"io"
	"slices"
)

// The first failure with its message, the names of some others, and the counts fit into the last 40 lines.
const (
	messageLines  = 24
	otherFailures = 8
	lineWidth     = 400
)

// printResults prints a line for each step and each flaky test, then the failures, and last the counts.
func printResults(w io.Writer, results []result) {
	var passed, skipped int
	var failures []failure
	fmt.Fprintln(w, "\n== results")
	for _, r := range results {
		fmt.Fprintln(w, r.line())
		passed, skipped, failures = passed+r.passed, skipped+r.skipped, append(failures, r.failures...)
	}
	for _, r := range results {
		for _, t := range r.flaky {
			fmt.Fprintln(w, "FLAKY", t)
		}
	}
	// In reverse, so that the first failure is at the end of the log: the others may be its consequences.
	for _, r := range slices.Backward(results) {
		for _, f := range slices.Backward(r.failures) {
			fmt.Fprintf(w, "\nFAILED %s\n", f.name)
			for _, line := range shorten(f.message) {
				fmt.Fprintf(w, "%.*s\n", lineWidth, line)
			}
			fmt.Fprintf(w, "seed: %d\nrepeat: %s\n", r.seed, f.repeat)
		}
	}
	for i := 1; i < min(len(failures), otherFailures+1); i++ {
		fmt.Fprintln(w, "also FAILED", failures[i].name)
	}
	fmt.Fprintf(w, "%d passed, %d failed, %d skipped\n", passed, len(failures), skipped)
}

func (r result) line() string {
	if r.notRun != "" {
		return fmt.Sprintf("NOT RUN %s: %s", r.name, r.notRun)
	}
	word := "ok"
	if r.failed() {
		word = "FAILED"
	}
	return fmt.Sprintf("%-6s %-24s %5.0f s %5d tests", word, r.name, r.took.Seconds(), r.passed+len(r.failures))
}

// shorten keeps the beginning and the end of a long message.
func shorten(lines []string) []string {
	const head = messageLines / 3
	if len(lines) <= messageLines {
		return lines
	}
	return slices.Concat(lines[:head], []string{"    ..."}, lines[len(lines)-(messageLines-head-1):])
}
