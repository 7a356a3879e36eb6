package cli

import (
	"bufio"
	"context"
	"fmt"
	"strings"
)

// confirm prints the formatted description of a destructive action and returns an error unless the
// user answers yes. It returns nil without asking if there is no terminal or if yes (the flag --yes)
// is set.
func (a *app) confirm(ctx context.Context, yes bool, format string, args ...any) error {
	if !a.willAsk(yes) {
		return nil
	}
	answer, err := a.ask(ctx, fmt.Sprintf(strings.TrimSuffix(format, "\n")+"\nType yes to go on: ", args...))
	if err != nil {
		return err
	}
	if !strings.EqualFold(answer, "yes") {
		return usage("nothing was done").next("answer yes when asked, or give --yes")
	}
	return nil
}

// ask prints a question and returns the user's answer. Call it only before the command has changed
// anything: an interruption is reported as "nothing was done".
func (a *app) ask(ctx context.Context, question string) (string, error) {
	fmt.Fprint(a.stderr, question)
	a.setPending("nothing was done", "")
	answer, err := a.readLine(ctx)
	if err != nil {
		return "", err
	}
	a.left = unfinished{}
	if !strings.HasSuffix(answer, "\n") {
		fmt.Fprintln(a.stderr)
	}
	return strings.TrimSpace(answer), nil
}

// willAsk reports whether confirm would prompt the user.
func (a *app) willAsk(yes bool) bool { return !yes && isTerminal(a.stdin) && isTerminal(a.stderr) }

// readLine reads one line from stdin, or fails when ctx ends. A read from a terminal cannot be
// cancelled, so its goroutine may live until the process exits.
func (a *app) readLine(ctx context.Context) (string, error) {
	if a.stdin == nil {
		return "", nil
	}
	typed := make(chan string, 1)
	go func() {
		// A read error is ignored: the caller sees an empty or partial line.
		line, _ := bufio.NewReader(a.stdin).ReadString('\n')
		typed <- line
	}()
	select {
	case line := <-typed:
		return line, nil
	case <-ctx.Done():
		fmt.Fprintln(a.stderr)
		return "", ctx.Err()
	}
}
