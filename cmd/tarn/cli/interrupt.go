package cli

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"
	"github.com/alecthomas/kong"
	"github.com/google/uuid"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
)

// mintKey sets the command's idempotency key (the flag with the tag `key`) to a new UUID unless the
// user gave one. It returns the flag with its value, or "" if the command has no key. Repeating the
// command with that flag does not repeat the work.
func mintKey(parsed *kong.Context) (flag string, minted bool) {
	node := parsed.Selected()
	if node == nil {
		return "", false
	}
	for _, f := range node.Flags {
		if !f.Tag.Has("key") {
			continue
		}
		if minted = f.Target.Len() == 0; minted {
			f.Target.SetString(uuid.Must(uuid.NewV7()).String())
		}
		return "--" + f.Name + " " + f.Target.String(), minted
	}
	return "", false
}

// explainEarlyExit adds advice to the error of a command that was interrupted, timed out or could not
// reach the cluster: which work continues, and how to repeat the command safely. It returns other
// errors unchanged.
func (a *app) explainEarlyExit(ctx context.Context, err error) error {
	stopped := ctx.Err() != nil
	if !stopped && command.ExitCode(err) != exitUnavailable {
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
	case a.Pending.Work != "" && a.key != "":
		return fail(command.ExitCode(err), "%w; %s", err, a.Pending.Work).next("the same command with %s goes on waiting; %s", a.key, a.Pending.Next)
	case a.Pending.Work != "":
		return fail(command.ExitCode(err), "%w; %s", err, a.Pending.Work).next("%s", a.Pending.Next)
	case a.key != "" && asked:
		return fail(command.ExitCode(err), "%w", err).next("repeat the command with %s: what was begun is then not done twice", a.key)
	}
	return err
}
