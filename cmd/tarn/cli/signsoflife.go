package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// warnOfLife prints the evidence that silent hosts are not off. It skips nil.
func (a *app) warnOfLife(signs ...*tarnv1.SignOfLife) {
	for _, sign := range signs {
		if sign != nil {
			fmt.Fprintf(a.stderr, "warning: %s\n", command.Sentence(display.SignOfLife(sign)))
		}
	}
}

// warnOfLiving warns of those of the hosts, given by name or id, that are silent and accept connections. It reports whether
// there are any.
func (a *app) warnOfLiving(ctx context.Context, hosts ...string) (found bool) {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(hosts))) {
		host, _ := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name}) // a host that is gone shows no life
		a.warnOfLife(host.GetSignOfLife())
		found = found || host.GetSignOfLife() != nil
	}
	return found
}

// questionAttestation warns if the host that a promotion attests to be off accepts connections. On a terminal
// it then asks, unless yes is set.
func (a *app) questionAttestation(ctx context.Context, replicaID string, yes bool) error {
	asking, call := connect.NewClientContext(ctx)
	call.RequestHeader().Set(client.ReasonHeader, "preview")
	preview, _ := a.api.Replicas.PreviewPromotion(asking, &tarnv1.GetRequest{Id: replicaID}) // the promotion itself reports any obstacle
	sign := preview.GetOwnerSilent().GetSignOfLife()
	if sign == nil {
		return nil
	}
	a.warnOfLife(sign)
	if !a.WillAsk(yes) {
		return nil
	}
	answer, err := a.Ask(ctx, "If it serves the share, two hosts will take writes.\nType yes to go on: ")
	if err == nil && !strings.EqualFold(answer, "yes") {
		return usage("nothing was done").next("switch %s off, and repeat the command", command.Printable(sign.GetName()))
	}
	return err
}

// ownerIsSilent refuses a planned promotion away from a host that does not answer. sign may be nil.
func ownerIsSilent(host string, sign *tarnv1.SignOfLife) error {
	const text = "%s does not answer, so it cannot send its last writes"
	if sign != nil {
		return fail(exitRefused, text+". %s", host, display.NotOff(sign)).next("%s", display.CheckLine)
	}
	return fail(exitRefused, text, host).next("start it, or make sure that it is off and run: tarn takeover --%s-is-off", host)
}
