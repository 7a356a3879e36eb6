package cli

import (
	"context"
	"errors"
	"testing"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// hostWithAddress is a cluster that removes its host only by an attestation.
type hostWithAddress struct {
	tarnv1connect.HostServiceClient
	attested *tarnv1.RemoveLostHostRequest
}

func (*hostWithAddress) RemoveHost(context.Context, *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	refusal := connect.NewError(connect.CodeFailedPrecondition, errors.New("it may still answer"))
	detail, err := connect.NewErrorDetail(cause.Detail(cause.NeedsConsent))
	if err != nil {
		return nil, err
	}
	refusal.AddDetail(detail)
	return nil, refusal
}

func (h *hostWithAddress) RemoveLostHost(_ context.Context, req *tarnv1.RemoveLostHostRequest) (*tarnv1.Empty, error) {
	h.attested = req
	return &tarnv1.Empty{}, nil
}

func TestYesIsNoAttestationForARemoval(t *testing.T) {
	hosts := &hostWithAddress{}
	api, c := &client.Client{Hosts: hosts}, &hostRemove{}
	c.Yes = true
	if err := c.remove(t.Context(), api, "one"); command.ExitCode(err) != exitRefused || hosts.attested != nil {
		t.Errorf("with --yes: %v, attested %v", err, hosts.attested)
	}
	c.AttestHostIsDown, c.Reason = true, "its plug is pulled"
	if err := c.remove(t.Context(), api, "one"); err != nil || !hosts.attested.GetAttestHostIsDown() || hosts.attested.GetReason() != c.Reason {
		t.Errorf("with the attestation: %v, attested %v", err, hosts.attested)
	}
}
