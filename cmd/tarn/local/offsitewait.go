package local

import (
	"context"
	"slices"
	"time"

	"tarn/agent/hostparts"
	"tarn/cmd/tarn/command"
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
		return a.API.AwaitReady(ctx, "the copies", c.Timeout, func(context.Context) string {
			view, err := hostparts.ReadLocalView(b.cfg)
			switch late := slices.DeleteFunc(view.Behind, func(by time.Duration) bool { return by <= time.Since(began) }); {
			case err != nil:
				return "the agent does not run"
			case len(view.Behind) == 0:
				return "home has not answered, or no imported pool has a copy"
			case len(late) > 0:
				return command.Plural(len(late), "dataset") + " behind"
			}
			return ""
		})
	})
}
