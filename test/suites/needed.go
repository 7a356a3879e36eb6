package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// passedFile has a line for each suite that has passed in a run of all: its name, and the commit of that run.
const passedFile = "test/suites/passed.txt"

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
	fmt.Fprintln(w, "A release runs all suites: make test-all")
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

// cleanCommit returns the commit that is checked out, or "" if the files differ from it.
func cleanCommit(root string) string {
	if changes, err := git(root, "status", "--porcelain", "--", ".", ":!"+passedFile); err != nil || changes != "" {
		return ""
	}
	commit, _ := git(root, "rev-parse", "--short=8", "HEAD")
	return strings.TrimSpace(commit)
}

// recordPass notes that a suite has passed on the commit on which it began, unless files have changed since.
func recordPass(w io.Writer, root, name, commit string) error {
	if commit == "" || commit != cleanCommit(root) {
		fmt.Fprintf(w, "The pass of %s is not recorded, because the files were not those of one commit.\n", name)
		return nil
	}
	passes, err := readPasses(root)
	if err != nil {
		return err
	}
	passes[name] = commit
	var text bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(passes)) {
		fmt.Fprintln(&text, name, passes[name])
	}
	fmt.Fprintf(w, "The pass of %s is recorded in %s; commit that file.\n", name, passedFile)
	return os.WriteFile(filepath.Join(root, passedFile), text.Bytes(), 0o644)
}

func readPasses(root string) (map[string]string, error) {
	text, err := os.ReadFile(filepath.Join(root, passedFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	passes := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) == 2 {
			passes[f[0]] = f[1]
		}
	}
	return passes, nil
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
