package local

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"tarn/agent/conf"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
)

// addInterface adds an [[interface]] table for the new tags to agent.toml, and permits the helper and
// the dead-man to change the network.
func (c *SetupCmd) addInterface(ctx context.Context, a *App) error {
	d, err := readDaemons()
	switch {
	case err != nil:
		return err
	case d.agent == nil:
		return command.Fail(command.ExitRefused, "nothing was changed: an interface is added in a second step, when the machine is a storage host").
			Next("run `tarn setup --pool POOL`, with --join if you have a token; then `tarn setup --interface %s --tag front`", c.Interface)
	case len(c.Tag) == 0:
		return command.Usage("--interface and --tag go together").Next("tarn setup --interface eth0 --tag front")
	}
	if _, err := net.InterfaceByName(c.Interface); err != nil {
		return command.Fail(command.ExitRefused, "there is no interface %q", c.Interface).Next("`ip -brief address` lists them")
	}
	steps, err := c.interfaceSteps(*d.agent)
	if err != nil {
		return command.Fail(command.ExitRefused, "%w", err).Next("correct the flags, or edit %s", install.AgentFile)
	}
	const allow = "let the helper and the dead-man change the network\nit gives both units the drop-in endpoints.conf, and restarts the dead-man"
	return c.runStepsAndDoctor(ctx, a, append(steps, step{allow, install.AllowEndpoints}, a.startAgent()))
}

func (c *SetupCmd) interfaceSteps(cfg conf.Config) ([]step, error) {
	tags := slices.DeleteFunc(slices.Clone(c.Tag), func(tag string) bool {
		return slices.ContainsFunc(cfg.Interfaces, func(i conf.Interface) bool {
			return i.Name == c.Interface && slices.Contains(i.Tags, tag) && (i.ShareNetworks || !c.ShareNetworks)
		})
	})
	if len(tags) == 0 {
		return nil, nil
	}
	cfg.Interfaces = append(cfg.Interfaces, conf.Interface{Name: c.Interface, Tags: tags})
	table := fmt.Sprintf("\n[[interface]]\nname = %q\ntags = %s\nshare_networks = %t\n", c.Interface, install.List(tags), c.ShareNetworks)
	text, err := os.ReadFile(install.AgentFile)
	write := func(context.Context) error { return install.Write(install.AgentFile, string(text)+table, 0o644) }
	return []step{{"add to " + install.AgentFile + table, write}}, errors.Join(append(cfg.Validate(), err)...)
}
