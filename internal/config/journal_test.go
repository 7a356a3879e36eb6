package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
)

func TestOnlyErrorsInTheJournalHaveThePriorityErr(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var stat syscall.Stat_t
	if err := syscall.Stat(f.Name(), &stat); err != nil {
		t.Fatal(err)
	}
	for _, inode := range []uint64{stat.Ino + 1, stat.Ino} {
		t.Setenv("JOURNAL_STREAM", fmt.Sprintf("%d:%d", stat.Dev, inode))
		log := Log{}.Defaults().New(f).With("node", "s1")
		log.Warn("a")
		log.Error("b")
	}
	want := regexp.MustCompile(`^time.*=a node=s1\ntime.*=b node=s1\ntime.*=a node=s1\n<3>time.*=b node=s1\n$`)
	if got, err := os.ReadFile(f.Name()); err != nil || !want.Match(got) {
		t.Errorf("the log is %q: %v", got, err)
	}
}
