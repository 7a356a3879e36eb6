package local

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"tarn/agent/hostparts"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
)

// OffsiteWaitCmd is `tarn offsite wait`.
type OffsiteWaitCmd struct {
	Timeout time.Duration `help:"How long to wait." default:"12h"`
}

// Run waits until each copy is up to date, or has had its turn.
func (c *OffsiteWaitCmd) Run(ctx context.Context, a *App) error {
	began := time.Now()
	return onBox(func(b box) error {
		_, _ = b.copies(ctx, a, "") // it names the pools that are away, as rotating disks are
		var last lack
		err := a.API.AwaitReady(ctx, "the copies", c.Timeout, func(context.Context) string {
			last = b.lacks(began)
			return last.text
		})
		if command.ExitCode(err) != command.ExitUnavailable {
			return err
		}
		return command.Fail(command.ExitUnavailable, "%w", err).Next("%s", last.next)
	})
}

// lack is the reason why an off-site host is not up to date, with the advice for it. It is zero if there is none.
type lack struct{ text, next string }

// lacks compares the host with the time at which the wait began.
func (b box) lacks(began time.Time) lack {
	view, err := hostparts.ReadLocalView(b.cfg)
	if err != nil {
		return lack{"the agent does not run", "systemctl start " + install.AgentUnit}
	}
	return lackOf(view, time.Since(began))
}

// lackOf interprets the lags in a view after a wait.
func lackOf(view hostparts.LocalView, waited time.Duration) lack {
	if len(view.Behind) == 0 {
		return lack{"home has not answered, or no imported pool has a copy", "`tarn doctor` tries home, and checks the pools"}
	}
	var receiving, late []string
	for i, by := range view.Behind {
		name := view.BehindNames[i]
		if by == math.MaxInt64 {
			receiving = append(receiving, name)
		} else if by > waited {
			late = append(late, name)
		}
	}
	if len(receiving)+len(late) == 0 {
		return lack{}
	}
	return lack{
		text: fmt.Sprintf("%d of %s behind", len(receiving)+len(late), command.Plural(len(view.Behind), "dataset")) +
			named("receiving, or not yet compared with home", receiving) + named("waiting for a turn, for the hours, or for home", late),
		next: "the copies go on while this host runs; at home, `tarn replica show SHARE/HOST` says why one is behind",
	}
}

// named returns a clause with the shares that are in a state, or "" if there are none.
func named(state string, shares []string) string {
	if len(shares) == 0 {
		return ""
	}
	return "; " + state + ": " + command.SomeOf(slices.Sorted(slices.Values(shares)))
}
