package local

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"tarn/agent/hostparts"
	"tarn/agent/offsite"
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
		all, _, _ := b.Copies(ctx) // the timeout is the error to report
		if old := olderThan(all, began); len(old) > 0 {
			fmt.Fprintf(a.Stderr, "these copies have got no new state during the wait (an idle share needs none): %s\n", command.SomeOf(old))
		}
		return command.Fail(command.ExitUnavailable, "%w", err).Next("%s", last.next)
	})
}

// lack is what keeps an off-site host from being up to date, with the advice for it. It is zero if nothing does.
type lack struct{ text, next string }

// lacks compares the host with the time at which the wait began.
func (b box) lacks(began time.Time) lack {
	view, err := hostparts.ReadLocalView(b.cfg)
	if err != nil {
		return lack{"the agent does not run", "systemctl start " + install.AgentUnit}
	}
	return lackOf(view.Behind, time.Since(began))
}

// lackOf interprets hostparts.LocalView.Behind after a wait.
func lackOf(behind []time.Duration, waited time.Duration) lack {
	if len(behind) == 0 {
		return lack{"home has not answered, or no imported pool has a copy", "`tarn doctor` tries home, and checks the pools"}
	}
	var receiving, late int
	for _, by := range behind {
		if by == math.MaxInt64 {
			receiving++
		} else if by > waited {
			late++
		}
	}
	var parts []string
	if receiving > 0 {
		parts = append(parts, fmt.Sprint(receiving, " receiving, or not yet compared with home"))
	}
	if late > 0 {
		parts = append(parts, fmt.Sprint(late, " waiting for a turn, for the hours, or for home"))
	}
	if len(parts) == 0 {
		return lack{}
	}
	return lack{
		text: fmt.Sprintf("%d of %s behind: %s", receiving+late, command.Plural(len(behind), "dataset"), strings.Join(parts, "; ")),
		next: "the copies go on while this host runs; at home, `tarn replica show SHARE/HOST` says why one is behind",
	}
}

// olderThan names the copies that home updates, and whose newest state is before a time, with that state's age. The oldest come first.
func olderThan(all []offsite.Copy, at time.Time) (names []string) {
	newest := func(c offsite.Copy) time.Time { return c.States.Newest().Creation }
	old := slices.DeleteFunc(slices.Clone(all), func(c offsite.Copy) bool { return c.Divergent || !c.Left.IsZero() || !newest(c).Before(at) })
	slices.SortStableFunc(old, func(a, b offsite.Copy) int { return newest(a).Compare(newest(b)) })
	for _, c := range old {
		names = append(names, fmt.Sprintf("%s on %s (%s old)", c.ShareName, c.Pool(), command.ShortDuration(time.Since(newest(c)))))
	}
	return names
}
