package client

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	tarnv1 "tarn/proto/tarn/v1"
)

// Renew asks the control-plane nodes in turn to sign a DER signing request for the identity in
// cfg.TLS, and returns the first PEM certificate that it gets. A node without the authority's key
// refuses. No leader is needed.
func Renew(ctx context.Context, cfg Config, csr []byte) ([]byte, error) {
	res, err := renew(ctx, cfg, plainRenewal(csr))
	return res.GetCertificate(), err
}

// RenewChain is like Renew, but appends the authority's certificate to the new one.
func RenewChain(ctx context.Context, cfg Config, csr []byte) ([]byte, error) {
	res, err := renew(ctx, cfg, plainRenewal(csr))
	return append(res.GetCertificate(), res.GetCa()...), err
}

// RenewEnded is like RenewChain for a host whose certificate has ended. cfg.TLS must not present that.
func RenewEnded(ctx context.Context, cfg Config, req *tarnv1.RenewEndedRequest) ([]byte, error) {
	res, err := renew(ctx, cfg, func(ctx context.Context, c *Client) (*tarnv1.RenewResponse, error) {
		return c.Join.RenewEnded(ctx, req)
	})
	return append(res.GetCertificate(), res.GetCa()...), err
}

// renewal asks one node for a certificate.
type renewal func(context.Context, *Client) (*tarnv1.RenewResponse, error)

func plainRenewal(csr []byte) renewal {
	return func(ctx context.Context, c *Client) (*tarnv1.RenewResponse, error) {
		return c.Join.Renew(ctx, &tarnv1.RenewRequest{Csr: csr})
	}
}

func renew(ctx context.Context, cfg Config, ask renewal) (*tarnv1.RenewResponse, error) {
	var failures []error
	for _, address := range cfg.Addresses {
		one := cfg
		one.Addresses, one.Patience = []string{address}, defaultAttempt
		res, err := renewAt(ctx, one, ask)
		if err == nil {
			return res, nil
		}
		failures = append(failures, fmt.Errorf("ask %s: %w", address, err))
	}
	return nil, errors.Join(failures...)
}

func renewAt(ctx context.Context, cfg Config, ask renewal) (*tarnv1.RenewResponse, error) {
	c, err := New(cfg)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	res, err := ask(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(res.GetCertificate()) == 0 {
		return nil, connect.NewError(connect.CodeInternal, errors.New("answer has no certificate"))
	}
	return res, nil
}
