package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"tarn/cmd/tarn/command"
)

// regularLayout names the backups of --into by the UTC second in which they started, so that they sort
// chronologically.
const regularLayout = "tarn-20060102T150405Z.backup"

var regularName = regexp.MustCompile(`^tarn-\d{8}T\d{6}Z\.backup$`)

// chooseName validates FILE, --into and --keep. With --into it sets c.File to a name derived from now.
func (c *stateSave) chooseName(now time.Time) error {
	switch {
	case (c.File == "") == (c.Into == ""):
		return command.Fail(command.ExitUsage, "one of FILE and --into DIR is needed").Next("tarn operator snapshot save --help")
	case c.Keep < 0 || c.Keep > 0 && c.Into == "":
		return command.Fail(command.ExitUsage, "--keep N goes with --into DIR, and N is not negative").Next("tarn operator snapshot save --help")
	case c.Into != "":
		c.File = filepath.Join(c.Into, now.UTC().Format(regularLayout))
	}
	return nil
}

// removeOld removes the oldest backups in the directory of --into until --keep are left. It never
// removes the new backup, or files whose names do not match regularName.
func (c *stateSave) removeOld() (removed int, err error) {
	if c.Keep == 0 {
		return 0, nil
	}
	entries, err := os.ReadDir(c.Into)
	if err != nil {
		return 0, fmt.Errorf("look for old control-plane backups: %w", err)
	}
	var others []string
	for _, e := range entries {
		if e.Type().IsRegular() && regularName.MatchString(e.Name()) && e.Name() != filepath.Base(c.File) {
			others = append(others, e.Name())
		}
	}
	slices.Sort(others)
	old := others[:max(0, len(others)+1-c.Keep)]
	for _, name := range old {
		failed := os.Remove(filepath.Join(c.Into, name))
		if failed == nil {
			removed++
		}
		err = errors.Join(err, failed)
	}
	if err != nil {
		return removed, fmt.Errorf("remove old control-plane backups: %w", err)
	}
	return removed, nil
}
