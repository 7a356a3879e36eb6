package deploy

import (
	"fmt"
	"strings"
	"sync"
	"testing"
)

// noted is a test whose failures are printed again after the last test. They would be hard to
// find among the output of machines that run side by side.
type noted struct{ *testing.T }

var failures struct {
	sync.Mutex
	lines []string
}

func (t noted) Errorf(format string, args ...any) {
	t.Helper()
	text := fmt.Sprintf(format, args...)
	t.T.Error(text)
	failures.Lock()
	defer failures.Unlock()
	failures.lines = append(failures.lines, fmt.Sprintf("failed in %s: %.600s", t.Name(), strings.Join(strings.Fields(text), " ")))
}

func (t noted) Fatalf(format string, args ...any) {
	t.Helper()
	t.Errorf(format, args...)
	t.FailNow()
}

func (t noted) Fatal(err error) {
	t.Helper()
	t.Fatalf("%v", err)
}

// firstFailure returns the first failure that the test has noted, or "".
func (t noted) firstFailure() string {
	failures.Lock()
	defer failures.Unlock()
	for _, line := range failures.lines {
		if strings.HasPrefix(line, "failed in "+t.Name()+": ") {
			return line
		}
	}
	return ""
}

func printFailures() {
	for _, line := range failures.lines {
		fmt.Println(line)
	}
}
