package main

import (
	"cmp"
	"fmt"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"
)

// printNeeded suggests an hour of suites for the changes since a commit, including those that are not committed.
func printNeeded(w io.Writer, root, since string) error {
	changed, err := git(root, "diff", "--name-only", "--no-renames", "-z", "--end-of-options", since, "--")
	if err != nil {
		return fmt.Errorf("%w; name a commit, as in: make suites SINCE=HEAD~3", err)
	}
	untracked, err := git(root, "ls-files", "--others", "--exclude-standard", "-z")
	if err != nil {
		return err
	}
	files := map[risk]int{}
	for file := range strings.SplitSeq(changed+untracked, "\x00") {
		if r, found := riskOf(file); found {
			files[r]++
		}
	}
	if len(files) == 0 {
		fmt.Fprintf(w, "The changes since %s need only the gate, and the tests that they add.\n", since)
	} else {
		fmt.Fprintf(w, "After its review, a large change runs its new tests, the gate, and:\n  %s\nThen one of these, for its main risk:\n", makeCommand(basics))
	}
	for _, r := range slices.SortedStableFunc(slices.Values(risks), func(a, b risk) int { return files[b] - files[a] })[:len(files)] {
		fmt.Fprintf(w, "  %-60s # %s; changed files: %d\n", makeCommand(r.suites), r.name, files[r])
	}
	fmt.Fprintln(w, "A release runs: make release-check")
	return nil
}

func makeCommand(suites string) string {
	return "make -k suite-" + strings.ReplaceAll(suites, " ", " suite-")
}

// riskOf returns the risk of a file's nearest directory. Prose and tests have none.
func riskOf(file string) (risk, bool) {
	if strings.HasSuffix(file, ".md") || strings.HasSuffix(file, "_test.go") {
		return risk{}, false
	}
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		if i := slices.IndexFunc(risks, func(r risk) bool { return slices.Contains(strings.Fields(r.dirs), dir) }); i >= 0 {
			return risks[i], true
		}
	}
	return risk{}, false
}

func git(root string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Stderr = root, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %s", args[0], cmp.Or(strings.TrimSpace(stderr.String()), err.Error()))
	}
	return string(out), nil
}
