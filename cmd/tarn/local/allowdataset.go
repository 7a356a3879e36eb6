package local

import (
	"cmp"
	"os"
	"path"
	"strings"

	"tarn/agent/conf"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
)

// AllowDatasetCmd is `tarn allow-dataset`.
type AllowDatasetCmd struct {
	Recursive bool   `short:"r" help:"Also all datasets and directories below these, for tarn replicate -r."`
	Backup    bool   `help:"Let tarn back it up instead. The agent can then read all of it that is not encrypted."`
	WithKeys  bool   `help:"With --backup: an off-site host may get tarn's own keys unencrypted."`
	Dataset   string `arg:"" help:"Full name of the dataset. It need not exist yet."`
	Path      string `arg:"" optional:"" help:"Directory at which it is, or is to be, mounted. Required except with --backup."`
}

// Run records root's consent where the helper, or an agent without one, reads it.
func (c *AllowDatasetCmd) Run(a *App) error {
	if c.Backup == (c.Path != "") || c.WithKeys && !c.Backup {
		return command.Usage("give either a path or --backup; --with-keys goes with --backup")
	}
	cfg, err := a.ownAgent("allow a dataset")
	if err != nil {
		return err
	}
	dataset, dir := strings.TrimSuffix(c.Dataset, "/"), path.Clean(c.Path)
	right := "keep %s at " + strings.ReplaceAll(dir, "%", "%%")
	if c.Backup {
		_, err = rootcmd.AllowBackup(cfg, dataset, c.Recursive, c.WithKeys)
		right = "back %s up"
	} else {
		err = rootcmd.AllowDataset(cfg, dataset, dir, c.Recursive)
	}
	if err != nil {
		return command.Usage("%w", err)
	}
	if c.Recursive {
		dataset = "the tree " + dataset
	}
	a.PrintResult(c.Dataset, "tarn may "+right+" on this machine", dataset)
	return nil
}

// ownAgent returns the configuration of this machine's agent, for something that only root may do.
func (a *App) ownAgent(action string) (conf.Config, error) {
	if os.Geteuid() != 0 {
		return conf.Config{}, command.Usage("only root can %s", action).Next("repeat the command with sudo")
	}
	cfg, err := conf.Load(cmp.Or(a.Config, install.AgentFile))
	if err != nil {
		return cfg, command.Usage("%w", err).Next("run this on the storage host, or give its agent.toml with --config")
	}
	return cfg.Defaults(), nil
}
