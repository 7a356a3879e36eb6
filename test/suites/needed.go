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

// passedFile has a line for each suite that has passed: its name, and the commit of its last pass.
const passedFile = "test/suites/passed.txt"

// printNeeded lists the suites that the changes since a commit need, including those that are not committed.
func printNeeded(w io.Writer, root string, all []suite, since string) error {
	changed, err := git(root, "diff", "--name-only", "--no-renames", "-z", "--end-of-options", since, "--")
	if err != nil {
		return fmt.Errorf("%w; name a commit, as in: make suites SINCE=HEAD~3", err)
	}
	untracked, err := git(root, "ls-files", "--others", "--exclude-standard", "-z")
	if err != nil {
		return err
	}
	passes, err := readPasses(root)
	if err != nil {
		return err
	}
	wanted := neededBy(strings.Split(changed+untracked, "\x00"))
	if len(wanted) == 0 {
		fmt.Fprintf(w, "The changes since %s need only the gate. All suites: %s\n", since, strings.Join(namesOf(all), " "))
	}
	for _, s := range all {
		if dir, ok := wanted[s.name]; ok {
			fmt.Fprintf(w, "make suite-%-20s # for %-24s last passed: %s\n", s.name, dir, cmp.Or(passes[s.name], "never"))
		}
	}
	return nil
}

// neededBy maps each suite that the files need to the first directory that needs it.
func neededBy(files []string) map[string]string {
	wanted := map[string]string{}
	for _, file := range files {
		dir := nearest(path.Dir(file))
		for _, name := range strings.Fields(needs[dir]) {
			wanted[name] = cmp.Or(wanted[name], dir)
		}
	}
	return wanted
}

// nearest returns dir or its nearest parent that has a row in needs.
func nearest(dir string) string {
	for {
		if _, ok := needs[dir]; ok {
			return dir
		}
		dir = path.Dir(dir)
	}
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
