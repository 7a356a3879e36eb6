package local

import (
	"context"
	"errors"
	"fmt"

	"tarn/cmd/tarn/command"
	"tarn/controlplane"
)

// RaftRecoverCmd is `tarn operator raft recover`.
type RaftRecoverCmd struct {
	Config      string `arg:"" name:"config" help:"controlplane.toml of the stopped, surviving node." type:"path"`
	LostForGood bool   `help:"Confirm that the majority is permanently lost, and that this node has the newest log of all survivors."`
}

// Run prints the last Raft entry and the members of a stopped node. Only with --lost-for-good does it
// make that node the sole member.
func (c *RaftRecoverCmd) Run(ctx context.Context, a *App) error {
	cfg, err := controlplane.LoadConfig(c.Config)
	if err != nil {
		return command.Usage("%w", err).Next("tarn config check %s", c.Config)
	}
	cfg.Logger = a.Logger()
	if !c.LostForGood {
		return c.inspect(a, cfg)
	}
	s, err := controlplane.Recover(ctx, cfg)
	if errors.Is(err, controlplane.ErrClusterRuns) {
		return command.Fail(command.ExitRefused, "%w", err).Next("stop the other survivors; with a majority of them nothing needs to be recovered")
	}
	if err != nil {
		return err
	}
	if a.Output != "table" {
		return a.PrintMachine(a.Stdout, survivorOf(s))
	}
	fmt.Fprintf(a.Stdout, "node %s is the only member now, with everything up to entry %d of term %d\n", s.NodeID, s.LastIndex, s.LastTerm)
	fmt.Fprintf(a.Stdout, "next: tarn controlplane %s; then start the others with empty data directories and join = [%q]\n", c.Config, cfg.Advertise)
	return nil
}

// survivor describes a stopped node in JSON and YAML output.
type survivor struct {
	NodeID    string           `json:"node_id"`
	LastTerm  uint64           `json:"last_term"`
	LastIndex uint64           `json:"last_index"`
	Members   []survivorMember `json:"members"` // from the node's last Raft configuration
}

type survivorMember struct {
	ID      string `json:"id"`
	Address string `json:"address"`
}

func survivorOf(s controlplane.Survivor) survivor {
	out := survivor{NodeID: s.NodeID, LastTerm: s.LastTerm, LastIndex: s.LastIndex}
	for _, m := range s.Servers {
		out.Members = append(out.Members, survivorMember{m.ID, m.Addr})
	}
	return out
}

func (c *RaftRecoverCmd) inspect(a *App, cfg controlplane.Config) error {
	s, err := controlplane.Inspect(cfg)
	if err != nil {
		return err
	}
	if a.Output != "table" {
		if err := a.PrintMachine(a.Stdout, survivorOf(s)); err != nil {
			return err
		}
	} else {
		fmt.Fprintf(a.Stdout, "node %s: last entry %d of term %d\n", s.NodeID, s.LastIndex, s.LastTerm)
		for _, m := range s.Servers {
			fmt.Fprintf(a.Stdout, "member %s at %s\n", m.ID, m.Addr)
		}
	}
	return command.Fail(command.ExitRefused, "nothing was changed").Next("compare with the other survivors: the highest term, then the highest entry, knows the most; " +
		"repeat there with --lost-for-good if the majority never comes back")
}
