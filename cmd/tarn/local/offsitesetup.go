package local

import (
	"context"
	"fmt"

	"tarn/agent/conf"
	"tarn/agent/offsite"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/zfs"
)

// checkContact examines whether home still sends to this off-site host.
func checkContact(cfg conf.Config) install.Finding {
	f := install.Finding{Level: install.Problem, Subject: "home"}
	switch ledger, err := rootcmd.OffsiteLedger(cfg); {
	case err != nil:
		f.Level, f.Text = install.Note, err.Error()
	case ledger.Dropped:
		f.Text, f.Fix = offsite.DroppedText, "if that was a mistake: systemctl restart tarn-agent; then at home: tarn replica create SHARE --to "+cfg.Name
	default:
		f.Level, f.Text = install.OK, "it has not removed this host"
		if stopped := ledger.Stopped(); len(stopped) > 0 {
			f.Level, f.Fix = install.Note, "`tarn offsite list` shows them; `tarn replica create SHARE --to "+cfg.Name+"` at home goes on from one"
			f.Text = fmt.Sprintf("it no longer updates the copies of %s, such as %q", command.Plural(len(stopped), "share"), stopped[0].ShareName)
		}
	}
	return f
}

// seedSteps returns the steps that take up the local copies which the named pools have brought to an off-site host.
func (c *SetupCmd) seedSteps(ctx context.Context, cfg conf.Config) (steps []step, err error) {
	if !cfg.Offsite.Enabled {
		return nil, nil
	}
	for _, pool := range c.Pool {
		var seeds []zfs.Dataset
		root := pool + "/" + cfg.Base
		if err := onBox(func(b box) (err error) { seeds, err = b.Seeds(ctx, pool, root); return err }, pool); err != nil {
			return nil, err
		}
		for _, d := range seeds {
			text := fmt.Sprintf("move the copy %s below %s; a new replica of its share on %s#%s goes on from it", d.Name, root, cfg.Name, pool)
			steps = append(steps, step{text, func(ctx context.Context) error {
				return onBox(func(b box) error { return b.TakeSeed(ctx, d, root) }, pool)
			}})
		}
	}
	return steps, nil
}
