package cli

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"
	"github.com/alecthomas/kong"
	"github.com/google/uuid"

	"tarn/controlplane/client"
)

// unfinished is what goes on in the cluster when a command ends before it.
type unfinished struct{ what, next string }

// goesOn notes what the cluster goes on with if the command ends early, by Ctrl-C or a
// timeout, and the command that stops it or follows it. await forgets it when the work is done.
func (a *app) goesOn(what, next string) { a.left = unfinished{what, next} }

// mintKey gives a command that makes something, or begins it, its key (the flag with the
// tag `key`) unless the caller has: whoever repeats the command with that does it once.
func mintKey(parsed *kong.Context) (flag string) {
	node := parsed.Selected()
	if node == nil {
		return ""
	}
	for _, f := range node.Flags {
		if !f.Tag.Has("key") {
			continue
		}
		if f.Target.Len() == 0 {
			f.Target.SetString(uuid.Must(uuid.NewV7()).String())
		}
		return "--" + f.Name + " " + f.Target.String()
	}
	return ""
}

// early explains the end of a command before the end of its work: by the caller, after a
// timeout, or because nobody answers.
func (a *app) early(ctx context.Context, err error) error {
	stopped := ctx.Err() != nil
	if !stopped && exitCode(err) != exitUnavailable {
		return err
	}
	_, asked := errors.AsType[*connect.Error](err)
	if _, nobody := errors.AsType[*client.UnreachableError](err); nobody {
		asked = false
	}
	if stopped {
		err = interrupted(ctx, err)
	} else if asked && a.api != nil {
		if waits := anyNode(ctx, a.api).GetWaitsFor(); waits != "" {
			err = fmt.Errorf("%w\n%s", err, waits)
		}
	}
	switch {
	case a.left.what != "" && a.key != "":
		return fail(exitCode(err), "%w; %s", err, a.left.what).next("the same command with %s goes on waiting; %s", a.key, a.left.next)
	case a.left.what != "":
		return fail(exitCode(err), "%w; %s", err, a.left.what).next("%s", a.left.next)
	case a.key != "" && asked:
		return fail(exitCode(err), "%w", err).next("repeat the command with %s: what was begun is then not done twice", a.key)
	}
	return err
}
