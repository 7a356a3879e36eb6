package command

import (
	"bufio"
	"context"
	"fmt"
	"strings"
)

// Confirm prints the formatted description of a destructive action and returns an error unless the
// user answers yes. It returns nil without asking if there is no terminal or if yes (the flag --yes)
// is set.
func (a *App) Confirm(ctx context.Context, yes bool, format string, args ...any) error {
	if !a.WillAsk(yes) {
		return nil
	}
	answer, err := a.Ask(ctx, fmt.Sprintf(strings.TrimSuffix(format, "\n")+"\nType yes to go on: ", args...))
	if err != nil {
		return err
	}
	if !strings.EqualFold(answer, "yes") {
		return Usage("nothing was done").Next("answer yes when asked, or give --yes")
	}
	return nil
}

// Announce is Confirm for a part of a plan, which is printed also when there is no question.
func (a *App) Announce(ctx context.Context, yes bool, format string, args ...any) error {
	if !a.WillAsk(yes) {
		fmt.Fprintf(a.Stderr, format+"\n", args...)
	}
	return a.Confirm(ctx, yes, format, args...)
}

// Ask prints a question and returns the user's answer. Call it only before the command has changed
// anything: an interruption is reported as "nothing was done".
func (a *App) Ask(ctx context.Context, question string) (string, error) {
	fmt.Fprint(a.Stderr, question)
	a.SetPending("nothing was done", "")
	answer, err := a.ReadLine(ctx)
	if err != nil {
		return "", err
	}
	a.Pending = Pending{}
	if !strings.HasSuffix(answer, "\n") {
		fmt.Fprintln(a.Stderr)
	}
	return strings.TrimSpace(answer), nil
}

// WillAsk reports whether Confirm would prompt the user.
func (a *App) WillAsk(yes bool) bool { return !yes && IsTerminal(a.Stdin) && IsTerminal(a.Stderr) }

// ReadLine reads one line from stdin, or fails when ctx ends. A read from a terminal cannot be
// cancelled, so its goroutine may live until the process exits.
func (a *App) ReadLine(ctx context.Context) (string, error) {
	if a.Stdin == nil {
		return "", nil
	}
	typed := make(chan string, 1)
	go func() {
		// A read error is ignored: the caller sees an empty or partial line.
		line, _ := bufio.NewReader(a.Stdin).ReadString('\n')
		typed <- line
	}()
	select {
	case line := <-typed:
		return line, nil
	case <-ctx.Done():
		fmt.Fprintln(a.Stderr)
		return "", ctx.Err()
	}
}

// YesFlag is the flag --yes of commands that ask for confirmation before they destroy data.
type YesFlag struct {
	Yes bool `help:"Do not ask for confirmation. tarn asks only on a terminal."`
}
