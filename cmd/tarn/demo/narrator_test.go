package demo

import (
	"context"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// shell returns a call that is printed as "tarn NAME".
func shell(t *testing.T, name, script string) call {
	return call{cmd: exec.CommandContext(t.Context(), "sh", "-c", script), words: []string{"tarn", name}}
}

func TestShortOutputDoesNotGrowWithThatOfCommands(t *testing.T) {
	const script = `echo progress >&2; echo HEAD; printf '%0150d\n' 0; seq 500`
	var short, full strings.Builder
	for _, s := range []*story{{out: &short}, {out: &full, full: true}} {
		for v, name := range []string{hidden: "status", typed: "promote", withTable: "list"} {
			if err := s.run(view(v), shell(t, name, script)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if want := "$ tarn promote\n$ tarn list\nHEAD\n" + strings.Repeat("0", 97) + "...\n"; short.String() != want {
		t.Errorf("the short output is\n%s\nwant\n%s", &short, want)
	}
	for _, want := range []string{"$ tarn ", "progress\n", strings.Repeat("0", 150), "\n500\n"} {
		if n := strings.Count(full.String(), want); n != 3 {
			t.Errorf("the full output has %q %d times, want 3", want, n)
		}
	}
}

func TestAFailedChapterIsPrintedInFull(t *testing.T) {
	for _, full := range []bool{false, true} {
		var out strings.Builder
		s := &story{out: &out, full: full}
		s.title("All is well.")
		s.detail("an earlier detail")
		s.title("This fails.")
		s.detail("a detail")
		s.explain(s.run(hidden, shell(t, "status", "echo no leader >&2; exit 3")))
		for _, want := range []string{"\na detail\n", "$ tarn status\nno leader\n", "FAILED in chapter 2: tarn status: exit status 3\n"} {
			if strings.Count(out.String(), want) != 1 {
				t.Errorf("full=%v: want %q once in\n%s", full, want, &out)
			}
		}
		if strings.Contains(out.String(), "an earlier detail") != full {
			t.Errorf("full=%v: the chapter that passed is printed as\n%s", full, &out)
		}
	}
}

func TestAnUnlistedCheckCountsAndFails(t *testing.T) {
	var out strings.Builder
	s := &story{out: &out}
	if err := s.checkDetail(true, "it holds"); err != nil || s.checks != 1 || out.Len() > 0 {
		t.Errorf("error %v, %d checks, output %q", err, s.checks, &out)
	}
	if err := s.checkDetail(false, "it holds"); err == nil {
		t.Error("a check that does not hold has passed")
	}
}

func TestProgressLeavesNoLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		n := &narrator{out: &out}
		ctx, cancel := context.WithTimeout(t.Context(), 3900*time.Millisecond)
		defer cancel()
		n.waitFor("waiting")
		time.AfterFunc(2100*time.Millisecond, func() { n.say("a line") })
		n.showProgress(ctx)
		const erase = "\r\x1b[K"
		got := out.String()
		if !strings.Contains(got, "waiting (3 s)") || !strings.Contains(got, erase+"a line\n") || !strings.HasSuffix(got, erase) {
			t.Errorf("the output is %q", got)
		}
	})
}
