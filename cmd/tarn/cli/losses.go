package cli

import (
	"context"
	"fmt"
	"strings"

	"tarn/controlplane/client"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// lossesText describes a share's unacknowledged losses from forced promotions, and where the lost data
// are kept. It ends with those that are unchecked.
func lossesText(s *tarnv1.Share) string {
	var lines []string
	for _, l := range s.GetLosses() {
		lines = append(lines, display.Loss(l))
	}
	if len(lines) > 0 {
		lines = append(lines, fmt.Sprintf("seen? tarn share acknowledge-loss %s", s.GetId()))
	}
	for _, l := range s.GetUncheckedLosses() {
		lines = append(lines, display.UncheckedLoss(l))
	}
	return strings.Join(lines, "\n")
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
			a.PrintResult(id, "share %s: acknowledged: %s", c.Shares[i], a.inZone(display.Loss(l)))
		}
	}
	return nil
}
