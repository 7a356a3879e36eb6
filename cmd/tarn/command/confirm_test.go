package command

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// terminal opens a pseudo-terminal: what a person sees and types, and the program's end.
func terminal(t *testing.T) (person, program *os.File) {
	t.Helper()
	person, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skipf("no pseudo-terminals here: %v", err)
	}
	t.Cleanup(func() { _ = person.Close() })
	if err := unix.IoctlSetPointerInt(int(person.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(person.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = program.Close() })
	return person, program
}

func TestConfirmOnATerminal(t *testing.T) {
	for answer, goesOn := range map[string]bool{"yes": true, "YES": true, "y": false, "": false, "no": false} {
		person, program := terminal(t)
		a := NewApp(nil, program, program, program)
		done := make(chan error, 1)
		go func() { done <- a.Confirm(t.Context(), false, "This destroys %s.", "web") }()
		seen := bufio.NewReader(person)
		line, err := seen.ReadString('\n')
		if err != nil || strings.TrimSpace(line) != "This destroys web." {
			t.Fatalf("before the question: %q, %v", line, err)
		}
		if _, err := seen.ReadString(':'); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(person, answer)
		if err := <-done; (err == nil) != goesOn || err != nil && ExitCode(err) != ExitUsage {
			t.Errorf("answer %q: %v", answer, err)
		}
	}
}

// TestConfirmEndsWithTheCommand: Ctrl-C at the question ends the command.
func TestConfirmEndsWithTheCommand(t *testing.T) {
	_, program := terminal(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := NewApp(nil, program, program, program).Confirm(ctx, false, "This destroys web."); err == nil {
		t.Error("goes on without an answer")
	}
}

// TestScriptsAreNotAsked: neither where nobody can answer, nor with --yes.
func TestScriptsAreNotAsked(t *testing.T) {
	_, program := terminal(t)
	var text strings.Builder
	for _, c := range []struct {
		yes bool
		a   *App
	}{
		{true, NewApp(nil, program, program, program)},
		{false, NewApp(nil, strings.NewReader(""), program, program)},
		{false, NewApp(nil, program, &text, &text)},
	} {
		if err := c.a.Confirm(t.Context(), c.yes, "This destroys web."); err != nil {
			t.Errorf("asked: %v", err)
		}
	}
	if text.Len() > 0 {
		t.Errorf("printed %q", text.String())
	}
}
