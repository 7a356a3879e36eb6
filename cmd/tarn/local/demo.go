package local

import (
	"context"
	"fmt"
	"os"

	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/demo"
)

// DemoCmd is `tarn demo`.
type DemoCmd struct {
	State   string `help:"Empty directory for the cluster's state. Defaults to a temporary directory." type:"path" placeholder:"DIR"`
	Keep    bool   `help:"Leave the cluster running at the end."`
	Full    bool   `help:"Print every command with all its output, and every check."`
	Storage string `help:"Storage engine of the hosts: dir, or zfs for real pools (needs root)." enum:"dir,zfs" default:"dir"`
	Pace    int    `help:"Multiply all intervals and timeouts by this factor, up to 20, for slow machines." default:"1"`
	Scrape  string `help:"Save the /metrics page of every process in this directory." type:"path" placeholder:"DIR"`
}

// Run runs the demonstration on a new local cluster.
func (c *DemoCmd) Run(ctx context.Context, a *App) error {
	binary, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find own program: %w", err)
	}
	if c.State == "" {
		if c.State, err = demo.DefaultDir(); err != nil {
			return err
		}
	}
	return demo.Run(ctx, demo.Config{
		Binary: binary, Program: os.Args[0], Dir: c.State, Out: a.Stdout, Terminal: command.IsTerminal(a.Stdout),
		Full: c.Full, Keep: c.Keep, Scrape: c.Scrape, Storage: c.Storage, Pace: c.Pace,
	})
}
