package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type gossipCmd struct {
	Show   gossipShow   `cmd:"" help:"Show the fingerprints of the gossip keys, and which members have confirmed them."`
	Rotate gossipRotate `cmd:"" help:"Replace the gossip key. Each step waits until every member has confirmed the previous step."`
}

type gossipShow struct{ watchFlags }

func (c *gossipShow) Run(ctx context.Context, a *app, api *client.Client) error {
	return a.repeat(ctx, c.watchFlags, func(ctx context.Context, w io.Writer) error {
		keys, err := api.Operator.GetGossipKeys(ctx, &tarnv1.GetGossipKeysRequest{})
		if err != nil {
			return err
		}
		return printGossip(a, w, keys)
	})
}

type gossipRotate struct{ waitFlags }

// Run starts a key rotation. The rotation continues if this command exits or the leader changes.
func (c *gossipRotate) Run(ctx context.Context, a *app, api *client.Client) error {
	keys, err := api.Operator.RotateGossipKey(ctx, &tarnv1.RotateGossipKeyRequest{})
	if err != nil {
		return err
	}
	if c.Wait {
		a.SetPending("the rotation goes on", "`tarn operator gossip show` says how far it is")
		err = a.await(ctx, c.waitFlags, "rotation", func(ctx context.Context) (progress, error) {
			if keys, err = api.Operator.GetGossipKeys(ctx, &tarnv1.GetGossipKeysRequest{}); err != nil {
				return progress{}, err
			}
			return gossipProgress(keys), nil
		})
	}
	if err != nil {
		return err
	}
	return printGossip(a, a.stdout, keys)
}

func gossipProgress(keys *tarnv1.GossipKeys) progress {
	required, confirmed := 0, 0
	for _, m := range keys.GetMembers() {
		if m.GetRequired() {
			required++
			if m.GetConfirmed() {
				confirmed++
			}
		}
	}
	text := fmt.Sprintf("%s, confirmed by %d of %d", enumText(keys.GetPhase()), confirmed, required)
	if waits := keys.GetWaitsFor(); len(waits) > 0 {
		text += "; waits for " + command.Printable(waits[0])
	}
	done := keys.GetPhase() == tarnv1.GossipPhase_GOSSIP_PHASE_SETTLED && len(keys.GetWaitsFor()) == 0
	return progress{done: done, text: text, fraction: float64(confirmed) / float64(max(1, required))}
}

var gossipView = view[*tarnv1.GossipMember]{
	id: (*tarnv1.GossipMember).GetId,
	list: []column[*tarnv1.GossipMember]{
		{"ID", (*tarnv1.GossipMember).GetId},
		{"NAME", func(m *tarnv1.GossipMember) string { return cmp.Or(m.GetName(), "-") }},
		{"ROLE", (*tarnv1.GossipMember).GetRole},
		{"ADDRESS", func(m *tarnv1.GossipMember) string { return cmp.Or(m.GetAddress(), "-") }},
		{"KEYS", gossipConfirmed},
	},
}

func gossipConfirmed(m *tarnv1.GossipMember) string {
	switch {
	case m.GetConfirmed() && !m.GetRunning():
		return "takes no part"
	case m.GetConfirmed():
		return "confirmed"
	case !m.GetRequired():
		return "down: gets them when it is back"
	}
	return cmp.Or(m.GetError(), "others than the leader's")
}

func printGossip(a *app, w io.Writer, keys *tarnv1.GossipKeys) error {
	if a.Output != "table" && !a.Quiet {
		return a.PrintMachine(w, keys)
	}
	if !a.Quiet {
		tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		fmt.Fprintf(tw, "number\t%d\n", keys.GetNumber())
		fmt.Fprintf(tw, "phase\t%s\n", enumText(keys.GetPhase()))
		fmt.Fprintf(tw, "keys\t%s\n", cmp.Or(strings.Join(keys.GetFingerprints(), " "), "none"))
		if keys.GetBegunBy() != "" {
			fmt.Fprintf(tw, "rotated\t%s by %s\n", stampText(keys.GetBegunAt()), command.Printable(keys.GetBegunBy()))
		}
		if err := tw.Flush(); err != nil {
			return err
		}
		fmt.Fprintln(w)
	}
	return gossipView.printList(a, w, keys.GetMembers())
}
