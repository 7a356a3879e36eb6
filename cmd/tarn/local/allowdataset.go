package local

import (
	"cmp"
	"os"
	"path"
	"strings"

	"tarn/agent"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
)

// AllowDatasetCmd is `tarn allow-dataset`.
type AllowDatasetCmd struct {
	Recursive bool   `short:"r" help:"Also all datasets and directories below these, for tarn replicate -r."`
	Dataset   string `arg:"" help:"Full name of the dataset. It need not exist yet."`
	Path      string `arg:"" help:"Directory at which it is, or is to be, mounted."`
}

// Run records root's consent where the helper, or an agent without one, reads it.
func (c *AllowDatasetCmd) Run(a *App) error {
	if os.Geteuid() != 0 {
		return command.Usage("only root can allow a dataset").Next("repeat the command with sudo")
	}
	cfg, err := agent.LoadConfig(cmp.Or(a.Config, install.AgentFile))
	if err != nil {
		return command.Usage("%w", err).Next("run this on the storage host, or give its agent.toml with --config")
	}
	dataset, dir := strings.TrimSuffix(c.Dataset, "/"), path.Clean(c.Path)
	if err := agent.AllowDataset(cfg.Defaults(), dataset, dir, c.Recursive); err != nil {
		return command.Usage("%w", err)
	}
	if c.Recursive {
		dataset = "the tree " + dataset
	}
	a.PrintResult(c.Dataset, "tarn may keep %s at %s on this machine", dataset, dir)
	return nil
}
