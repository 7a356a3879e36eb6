package identity

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"tarn/internal/loop"
)

const (
	// renewCheck is the longest sleep between checks, so that the renewer notices a suspended machine,
	// a changed clock and files that another process replaced.
	renewCheck = time.Minute
	// maxRetry is the longest pause after an attempt.
	maxRetry = time.Hour
	// renewRetry is the shortest pause after a failure.
	renewRetry = 10 * time.Second
)

// RenewerConfig configures a Renewer. All fields but AtOnce are required.
type RenewerConfig struct {
	// Dir holds the files that Material reads.
	Dir      string
	Material *Material
	// Sign returns a PEM certificate for a DER signing request, with the same identity as the current
	// certificate. The authority's certificate may follow it, and replaces the local one if it is the
	// result of CA.Extended.
	Sign   func(ctx context.Context, csr []byte) (certPEM []byte, err error)
	Logger *slog.Logger
	// AtOnce makes the first renewal due at the start.
	AtOnce bool
}

// Renewer replaces a node's certificate after two thirds of its lifetime. The node's Material reloads
// the new files by itself. A failed renewal is logged and retried at least about hourly, which leaves
// an operator time to react.
type Renewer struct{ cfg RenewerConfig }

// NewRenewer validates cfg and returns a Renewer, which does nothing until Run is called.
func NewRenewer(cfg RenewerConfig) (*Renewer, error) {
	if cfg.Dir == "" || cfg.Material == nil || cfg.Sign == nil || cfg.Logger == nil {
		return nil, errors.New("renewer needs a directory, its material, a signer and a logger")
	}
	return &Renewer{cfg}, nil
}

// Run completes an interrupted renewal, and then renews the certificate whenever it is due. It returns
// nil when ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	if err := Settle(r.cfg.Dir); err != nil {
		r.cfg.Logger.Error("identity files could not be put in order", "dir", r.cfg.Dir, "err", err)
	}
	for ctx.Err() == nil {
		wait := min(time.Until(r.cfg.Material.RenewAt()), renewCheck)
		// Peers reject a certificate that is not valid yet, as after the clock was set back.
		if wait <= 0 || r.cfg.AtOnce || r.cfg.Material.notYetValid(time.Now()) {
			wait = r.attempt(ctx)
		}
		_ = loop.Sleep(ctx, wait)
	}
	return nil
}

// attempt tries one renewal and returns how long to wait before the next check.
func (r *Renewer) attempt(ctx context.Context) time.Duration {
	err := r.renew(ctx)
	ends := r.cfg.Material.NotAfter()
	if err == nil {
		r.cfg.AtOnce = false
		r.cfg.Logger.Info("certificate renewed", "ends", ends)
		// If the authority is about to expire, the new certificate is due at once. Avoid a busy loop.
		if time.Until(r.cfg.Material.RenewAt()) > 0 && !r.cfg.Material.notYetValid(time.Now()) {
			return renewCheck
		}
		return maxRetry
	}
	if ctx.Err() == nil {
		r.cfg.Logger.Error("certificate could not be renewed, it is tried again", "ends", ends, "err", err)
	}
	wait := max(renewRetry, min(time.Until(ends)/20, maxRetry))
	return wait + rand.N(wait/4)
}

// renew creates a key, has it signed, and stores key and certificate. It rejects a certificate with
// another authority or identity: a renewal must change neither.
func (r *Renewer) renew(ctx context.Context) error {
	csr, key, err := NewCSR()
	if err != nil {
		return err
	}
	cert, err := r.cfg.Sign(ctx, csr)
	if err != nil {
		return fmt.Errorf("have certificate signed: %w", err)
	}
	ca := r.cfg.Material.CAPEM()
	if err := r.check(ca, cert); err != nil {
		return err
	}
	own, offered := pem.Decode(cert)
	return SaveNode(r.cfg.Dir, longerLivedCA(ca, offered), pem.EncodeToMemory(own), key)
}

func (r *Renewer) check(caPEM, certPEM []byte) error {
	ca, err := parseCertPEM(caPEM)
	if err != nil {
		return err
	}
	cert, err := parseCertPEM(certPEM)
	if err != nil {
		return err
	}
	if err := cert.CheckSignatureFrom(ca); err != nil {
		return fmt.Errorf("new certificate is not by this node's authority: %w", err)
	}
	id, err := FromCertificate(cert)
	if err != nil {
		return err
	}
	if err := r.checkDates(cert.NotBefore, cert.NotAfter); err != nil {
		return err
	}
	have := r.cfg.Material.Identity()
	if id.URI() != have.URI() || id.Project != have.Project || id.ProjectRole != have.ProjectRole {
		return fmt.Errorf("%w: new certificate is of %s, not %s", ErrIdentity, id.URI(), have.URI())
	}
	return nil
}

// checkDates rejects a certificate that is expired or not yet valid by the local clock, because a
// signer with a wrong clock would otherwise lock the node out. The local clock may be the wrong one,
// though. So once half the time between RenewAt and expiry has passed, a certificate that is not yet
// valid is accepted.
func (r *Renewer) checkDates(from, to time.Time) error {
	now, m := time.Now(), r.cfg.Material
	spare := m.NotAfter().Sub(m.RenewAt()) / 2
	if now.Before(to) && (!now.Before(from) || m.NotAfter().Sub(now) < spare) {
		return nil
	}
	return fmt.Errorf("new certificate is good from %s to %s, and here it is %s: set the clock right, of this machine or of the control-plane node that signs",
		from.Format(time.RFC3339), to.Format(time.RFC3339), now.UTC().Format(time.RFC3339))
}

// RenewAt returns when two thirds of the current certificate's life are over.
func (m *Material) RenewAt() time.Time {
	leaf := m.current().cert.Leaf
	return leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 3)
}

// notYetValid reports whether the validity of the current certificate begins after now.
func (m *Material) notYetValid(now time.Time) bool {
	return now.Before(m.current().cert.Leaf.NotBefore)
}
