package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// drainReason is the reason of a drain for which the person gives none, as on the command line.
const drainReason = "drained by an operator"

func previewDrain(v *visit) (*preview, error) {
	// The policy may demand a reason even for a dry run.
	h, err := ask(v.ctx, v.api.Hosts.DrainHost, &tarnv1.DisableHostRequest{Id: v.r.PathValue("id"), Reason: "preview", DryRun: true})
	if err != nil {
		return nil, err
	}
	name := h.GetName()
	return &preview{
		Subject: name, Back: "hosts/" + h.GetId(), Title: "Drain " + name, Button: "Drain",
		Request: &tarnv1.DisableHostRequest{Id: h.GetId()}, Command: "tarn host drain " + name + " --wait", Blockers: h.GetDrainBlockers(),
		Effects: []string{
			fmt.Sprintf("The host gets no new replicas. Those that it has, now %d, move to other hosts.", h.GetReplicaCount()),
			"Active replicas move by planned promotion: writes pause for a moment, and nothing is lost.",
			"`tarn host enable " + name + "` stops the drain.",
		},
	}, nil
}

func drain(ctx context.Context, api *client.Client, f form) error {
	req := &tarnv1.DisableHostRequest{}
	if err := f.decode(req); err != nil {
		return err
	}
	req.Reason = cmp.Or(f.reason, drainReason)
	_, err := api.Hosts.DrainHost(ctx, req)
	return err
}

func previewFailover(v *visit) (*preview, error) {
	h, err := ask(v.ctx, v.api.Hosts.GetHost, v.byID())
	if err != nil {
		return nil, err
	}
	name := h.GetName()
	p := &preview{Subject: name, Back: "hosts/" + h.GetId(), Title: "Fail over from " + name, Command: "tarn host failover " + name + " --reason WHY"}
	answer, err := ask(v.ctx, v.api.Hosts.FailOverHost, &tarnv1.FailOverHostRequest{Id: h.GetId(), DryRun: true, Reason: "preview"})
	if connect.CodeOf(err) == connect.CodeFailedPrecondition {
		p.Obstacle = errorText(err)
		return p, nil
	}
	if err != nil {
		return nil, err
	}
	plan, going := answer.GetPlan(), len(answer.GetConsents())
	p.Shares, p.Button = plan.GetShares(), "Fail over "+display.Plural(going, "share")
	p.Request = &tarnv1.FailOverHostRequest{Id: h.GetId(), Consents: answer.GetConsents()}
	p.Effects = []string{fmt.Sprintf("%s has not been heard of for %s.", name, display.Duration(plan.GetSilentFor()))}
	if pools := plan.GetLostPools(); len(pools) > 0 {
		p.Effects[0] = fmt.Sprintf("Pool %s of %s has been gone or suspended for %s.", strings.Join(pools, " and "), name, display.Duration(plan.GetSilentFor()))
	}
	if going == 0 {
		p.Obstacle = "the host serves no share that another replica can take over"
		return p, nil
	}
	p.Losses = []string{"Each share loses the writes that are listed below, and those accepted since the last contact."}
	p.warnOfLife(plan.GetSignsOfLife()...)
	p.force(v, name, plan.GetMissingProof(), plan.GetTakeoverIn())
	return p, nil
}

func failOver(ctx context.Context, api *client.Client, f form) error {
	req := &tarnv1.FailOverHostRequest{}
	if err := f.decode(req); err != nil {
		return err
	}
	req.Reason, req.AttestHostIsDown = f.reason, f.attested
	answer, err := api.Hosts.FailOverHost(ctx, req)
	if refusals := answer.GetRefusals(); len(refusals) > 0 {
		id := slices.Min(slices.Collect(maps.Keys(refusals)))
		text := fmt.Sprintf("%s not taken over; any others are. Share %s: %s", count(len(refusals), "share", "was", "were"), id, refusals[id])
		return connect.NewError(connect.CodeFailedPrecondition, errors.New(text))
	}
	return err
}
