package agent

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"

	"tarn/agent/stream"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// revokedFile below the data directory has the revoked identities that this host has heard of.
const revokedFile = "revoked_identities"

// peers are the daemons that this host talks to, but for those with a revoked identity.
type peers struct {
	*identity.Revocations
	material *identity.Material // this host's own
	control  *controlLink
	callers  *identity.Admission // of the port for other agents
	client   *stream.Client      // to agents that data are pulled from
	log      *slog.Logger
}

func newPeers(cfg Config, material *identity.Material, revoked *identity.Revocations, control *controlLink) (p *peers, err error) {
	p = &peers{Revocations: revoked, material: material, control: control, callers: identity.NewAdmission(identity.Limits{}), log: cfg.Logger}
	p.callers.Refuse = revoked.Check
	p.client, err = stream.NewClient(stream.ClientConfig{
		TLS: dialer(material), Refuse: revoked.Check, StallTimeout: cfg.Stream.StallTimeout, PlainNetworks: cfg.Stream.networks(), MaxRate: int64(cfg.Stream.RateLimit),
	})
	return p, err
}

// revoke takes the control plane's list of revoked identities; nil is no news. Whoever is
// new on it is cut off at once, as who pulls from here, as who is pulled from, and as a
// control-plane node that is called.
func (p *peers) revoke(said *tarnv1.Revocations) {
	if said == nil {
		return
	}
	fresh, err := p.Take(said.GetIds(), said.GetDigest())
	if err != nil {
		p.log.Error("revoked identities are refused, but only until a restart: they could not be written down", "err", err)
	}
	for _, id := range fresh {
		cut := p.callers.Drop(id) + p.control.dialer.Drop(id)
		p.client.Sever(id)
		p.log.Warn("an identity was revoked and is refused from now on", "id", id, "connections", cut)
	}
}

// hostID is that of an agent that may call.
func (p *peers) hostID(r *http.Request) (string, error) {
	id, err := peerID(r)
	if err != nil {
		return "", err
	}
	return id, p.Check(id)
}

// controlTLS is for calls to control-plane nodes.
func (p *peers) controlTLS() *tls.Config {
	return unlessRevoked(p.material.ClientConfig(identity.RoleControl), p.Revocations)
}

// unlessRevoked refuses servers whose identity was revoked, after all other checks.
func unlessRevoked(conf *tls.Config, revoked *identity.Revocations) *tls.Config {
	verify := conf.VerifyConnection
	conf.VerifyConnection = func(state tls.ConnectionState) error {
		if err := verify(state); err != nil {
			return err
		}
		peer, err := identity.Peer(state)
		if err != nil {
			return err
		}
		return revoked.Check(peer.ID)
	}
	return conf
}

// newRenewer keeps this host's certificate valid, by asking the control plane; nil if that is
// within this process.
func newRenewer(cfg Config, peers *peers) (*identity.Renewer, error) {
	if cfg.ControlPlane != nil {
		return nil, nil
	}
	return identity.NewRenewer(identity.RenewerConfig{
		Dir: cfg.PKIDir, Material: peers.material, Logger: cfg.Logger,
		Sign: func(ctx context.Context, csr []byte) ([]byte, error) {
			return client.RenewChain(ctx, client.Config{Addresses: peers.control.client.Nodes(), TLS: peers.controlTLS(), Logger: cfg.Logger}, csr)
		},
	})
}
