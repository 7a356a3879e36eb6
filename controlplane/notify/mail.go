package notify

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/textproto"
	"slices"
	"strings"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

	tarnv1 "tarn/proto/tarn/v1"
)

// errRecipient is wrapped by the error of a server that refuses a recipient.
var errRecipient = errors.New("the server refuses a recipient")

// sendMail sends one mail to all recipients. go-mail gives that up if any of them is refused, so each then gets
// a mail of its own.
func (s Sender) sendMail(ctx context.Context, to *Destination, m *tarnv1.Notification) error {
	err := s.sendMailTo(ctx, to, to.to, m)
	if !errors.Is(err, errRecipient) || len(to.to) == 1 {
		return err
	}
	var failures []string
	for _, address := range to.to {
		if err := s.sendMailTo(ctx, to, []string{address}, m); err != nil {
			failures = append(failures, address+": "+err.Error())
		}
	}
	switch len(failures) {
	case 0:
		return nil
	case len(to.to):
		return err
	}
	return fmt.Errorf("%w, but not %s", errPartial, strings.Join(failures, "; "))
}

func (s Sender) sendMailTo(ctx context.Context, to *Destination, recipients []string, m *tarnv1.Notification) error {
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	if err := errors.Join(msg.FromFormat("tarn", to.from), msg.To(recipients...)); err != nil {
		return err
	}
	msg.Subject(m.GetSubject())
	msg.SetDateWithValue(m.GetCreatedAt().AsTime())
	msg.SetMessageIDWithValue(m.GetId() + to.from[strings.LastIndexByte(to.from, '@'):])
	msg.SetGenHeader("Auto-Submitted", "auto-generated") // RFC 3834: no out-of-office replies
	msg.SetBodyString(mail.TypeTextPlain, bodyOf(m))

	conf := &tls.Config{ServerName: to.url.Hostname(), RootCAs: s.Roots}
	policy, port := mail.TLSMandatory, "587"
	switch {
	case to.scheme == "smtps":
		policy, port = mail.NoTLS, "465" // no STARTTLS: the connection begins with TLS
	case to.plain:
		policy, port = mail.NoTLS, "25"
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(conf.ServerName, cmp.Or(to.url.Port(), port)))
	if err != nil {
		return mailError(ctx, err)
	}
	// go-mail heeds the context only while it dials, and leaves the connection open after some errors.
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var session net.Conn = limitedConn{conn, io.LimitReader(conn, maxResponse)}
	if to.scheme == "smtps" {
		session = tls.Client(session, conf)
	}
	client, err := mail.NewClient(conf.ServerName, mail.WithTLSPolicy(policy), mail.WithTLSConfig(conf), mail.WithTimeout(sendTime),
		mail.WithDialContextFunc(func(context.Context, string, string) (net.Conn, error) { return session, nil }))
	if err != nil {
		return err
	}
	if to.url.User != nil {
		client.SetSMTPAuthCustom(&login{to: to})
	}
	if err := client.DialAndSendWithContext(ctx, msg); err != nil && !msg.IsDelivered() {
		return mailError(ctx, err)
	}
	return nil
}

// limitedConn is a connection that reads through a limit.
type limitedConn struct {
	net.Conn
	limited io.Reader
}

func (c limitedConn) Read(p []byte) (int, error) { return c.limited.Read(p) }

// login authenticates with PLAIN, or with LOGIN if the server offers only that.
type login struct {
	smtp.Auth
	to *Destination
}

// Start implements smtp.Auth. Both mechanisms refuse a connection without TLS, except to loopback.
func (l *login) Start(server *smtp.ServerInfo) (string, []byte, error) {
	user := l.to.url.User
	password, _ := user.Password()
	l.Auth = smtp.PlainAuth("", user.Username(), password, server.Name, l.to.loopback())
	if !slices.Contains(server.Auth, "PLAIN") && slices.Contains(server.Auth, "LOGIN") {
		l.Auth = smtp.LoginAuth(user.Username(), password, server.Name, l.to.loopback())
	}
	return l.Auth.Start(server)
}

// mailError describes a failed step of SMTP by the code of the server's reply.
func mailError(ctx context.Context, err error) error {
	if step, ok := errors.AsType[*mail.SendError](err); ok && step.ErrorCode() != 0 {
		code := strings.TrimSpace(fmt.Sprintf("SMTP %d %s", step.ErrorCode(), step.EnhancedStatusCode()))
		switch {
		case step.Reason == mail.ErrSMTPMailFrom:
			return fmt.Errorf("the server refuses the sender with %s; it may need a login, or another address in from=", code)
		case step.Reason == mail.ErrSMTPRcptTo:
			return fmt.Errorf("%w with %s", errRecipient, code)
		case !step.IsTemp():
			return fmt.Errorf("%w with %s", errContent, code)
		}
		return fmt.Errorf("the server answers %s", code)
	}
	reply, replied := errors.AsType[*textproto.Error](err)
	switch { // go-mail has no types for these errors
	case replied && strings.Contains(err.Error(), "SMTP AUTH failed"):
		return fmt.Errorf("the server refuses the login with SMTP %d; if it takes only OAuth, as Microsoft 365 does, send through a relay", reply.Code)
	case replied:
		return fmt.Errorf("the server answers SMTP %d", reply.Code)
	case strings.Contains(err.Error(), "does not support STARTTLS"):
		return errors.New("the server offers no STARTTLS; without a login, tls=none in the URL sends in the clear")
	}
	if err = connectionError(ctx, err, "the connection was closed, or the answer is not SMTP; port 465 needs smtps://"); errors.Is(err, errSilent) {
		return fmt.Errorf("%w; a port that begins with TLS, such as 465, needs smtps://", err)
	}
	return err
}
