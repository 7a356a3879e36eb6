package notify

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// sendTime limits one attempt, from the name lookup to the end of the response.
	sendTime = 30 * time.Second
	// maxResponse limits the bytes that are read from a receiver in one attempt.
	maxResponse = 256 << 10
)

// errContent is wrapped by the error of a receiver that works, but will never accept this message.
var errContent = errors.New("the message was refused")

// errPartial is wrapped by the error of a mail that only some recipients got. It is not sent again.
var errPartial = errors.New("the mail has reached some recipients")

var errSilent = errors.New("no answer in time")

// Sender delivers messages. The zero value trusts the system's certificate authorities.
type Sender struct {
	Roots    *x509.CertPool
	RootMail RootMail
}

// Send makes one attempt to deliver m. A heartbeat receiver is called without it.
func (s Sender) Send(ctx context.Context, r *raftv1.ReceiverRecord, m *tarnv1.Notification) error {
	ctx, cancel := context.WithTimeout(ctx, sendTime)
	defer cancel()
	if r == root {
		return s.RootMail.send(ctx, m)
	}
	to, err := ParseURL(r.GetUrl())
	if err != nil {
		return fmt.Errorf("its URL %w", err)
	}
	if to.Kind == kindMail {
		return s.sendMail(ctx, to, m)
	}
	return s.sendHTTP(ctx, to, r.GetSigningKey(), m)
}

// connectionError describes an error of the network or of TLS. The text of any other error may quote the
// response, so it returns otherwise in its place.
func connectionError(ctx context.Context, err error, otherwise string) error {
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return fmt.Errorf("the name %s cannot be resolved", lookup.Name)
	}
	if timeout, ok := errors.AsType[net.Error](err); ctx.Err() != nil || ok && timeout.Timeout() {
		return errSilent
	}
	if invalid, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("its certificate is not trusted: %s", line(invalid.Err.Error(), 200))
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return errors.New("the port does not speak TLS")
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	return errors.New(otherwise)
}
