package cli

import (
	"context"
	"fmt"
	"strings"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// lossesText describes a share's unacknowledged losses from forced promotions, and where the lost data
// are kept.
func lossesText(s *tarnv1.Share) string {
	var lines []string
	for _, l := range s.GetLosses() {
		lines = append(lines, lossText(l))
	}
	if len(lines) > 0 {
		lines = append(lines, fmt.Sprintf("seen? tarn share acknowledge-loss %s", s.GetId()))
	}
	return strings.Join(lines, "\n")
}

func lossText(l *tarnv1.Loss) string {
	report := l.GetReport()
	text := fmt.Sprintf("%s, epoch %d: what was written after %s", stampText(l.GetAt()), report.GetEpochTo(), stampText(report.GetKeptCreatedAt()))
	if n := len(report.GetLostSnapshots()); n > 0 {
		text += fmt.Sprintf(", and %d snapshots of users", n)
	}
	switch d := l.GetDivergentCopy(); {
	case d == nil:
		return text + "; replica " + l.GetReplicaId() + " has it, and puts it aside when its host is back; if it is deleted before, `tarn host orphans list` has it"
	case d.GetGuid() == 0: // the GUID is hidden from project members
		return text + "; it is kept aside, and an operator can read it"
	default:
		return text + fmt.Sprintf("; it is kept aside: tarn replica divergent show %d", d.GetGuid())
	}
}

type shareAcknowledgeLoss struct {
	Shares []string `arg:"" name:"share" help:"Names or ids of the shares."`
}

func (c *shareAcknowledgeLoss) Run(ctx context.Context, a *app, api *client.Client) error {
	ids := make([]string, len(c.Shares))
	for i, ref := range c.Shares {
		var err error
		if ids[i], err = a.shareID(ctx, ref); err != nil {
			return err
		}
	}
	for i, id := range ids {
		s, err := api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id})
		if err != nil {
			return err
		}
		losses := s.GetLosses()
		if len(losses) == 0 {
			fmt.Fprintf(a.stderr, "share %s: there is no loss that nobody has acknowledged\n", c.Shares[i])
			continue
		}
		newest := losses[len(losses)-1].GetReport().GetEpochTo()
		if _, err := api.Shares.AcknowledgeLoss(ctx, &tarnv1.AcknowledgeLossRequest{Id: id, Epoch: newest}); err != nil {
			return err
		}
		for _, l := range losses {
			a.PrintResult(id, "share %s: acknowledged: %s", c.Shares[i], lossText(l))
		}
	}
	return nil
}
