package notify

import (
	"cmp"
	"errors"
	"net"
	"net/mail"
	"net/url"
	"strconv"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

const (
	kindMail      = tarnv1.ReceiverKind_RECEIVER_KIND_MAIL
	kindWebhook   = tarnv1.ReceiverKind_RECEIVER_KIND_WEBHOOK
	kindNtfy      = tarnv1.ReceiverKind_RECEIVER_KIND_NTFY
	kindChat      = tarnv1.ReceiverKind_RECEIVER_KIND_CHAT
	kindHeartbeat = tarnv1.ReceiverKind_RECEIVER_KIND_HEARTBEAT
)

// schemes maps the scheme of a receiver's URL to its kind and to the protocol that is spoken.
var schemes = map[string]struct {
	kind     tarnv1.ReceiverKind
	protocol string
}{
	"smtp": {kindMail, "smtp"}, "smtps": {kindMail, "smtps"},
	"https": {kindWebhook, "https"}, "http": {kindWebhook, "http"},
	"chat+https": {kindChat, "https"}, "chat+http": {kindChat, "http"},
	"ntfy": {kindNtfy, "https"}, "ntfy+http": {kindNtfy, "http"},
	"heartbeat+https": {kindHeartbeat, "https"}, "heartbeat+http": {kindHeartbeat, "http"},
}

// Destination is a receiver's parsed URL.
type Destination struct {
	Kind tarnv1.ReceiverKind
	// scheme is the one that was given; url has the protocol in its place.
	scheme string
	url    *url.URL
	// plain means without TLS.
	plain bool
	// from and to are the addresses of mail.
	from string
	to   []string
}

// String returns the parts of the URL that are no secrets.
func (d *Destination) String() string {
	if d.Kind == kindMail {
		return d.scheme + "://" + d.url.Host + " to " + strings.Join(d.to, ", ")
	}
	return d.scheme + "://" + d.url.Host
}

const encodingHint = "in a user name or password, percent-encode every character but ASCII letters and digits, as in %23 for #, %2F for / and %C3%A4 for ä"

// ParseURL checks a receiver's URL. Its errors quote no part of it.
func ParseURL(text string) (*Destination, error) {
	u, err := url.Parse(text)
	if err != nil || strings.Contains(text, "#") {
		return nil, errors.New("is malformed; " + encodingHint)
	}
	s, known := schemes[u.Scheme]
	if !known || u.Hostname() == "" {
		return nil, errors.New("must begin with smtp://, smtps://, https://, http://, chat+https://, chat+http://, ntfy://, ntfy+http://, heartbeat+https:// or heartbeat+http://, and a host")
	}
	if port, err := strconv.ParseUint(cmp.Or(u.Port(), "1"), 10, 16); err != nil || port == 0 {
		return nil, errors.New("has a port that is not between 1 and 65535")
	}
	d := &Destination{Kind: s.kind, scheme: u.Scheme, url: u, plain: s.protocol == "http"}
	u.Scheme = s.protocol
	switch {
	case d.Kind == kindMail:
		err = d.parseMail()
	case d.Kind == kindNtfy && strings.Trim(u.Path, "/") == "":
		err = errors.New("needs a topic, as in ntfy://ntfy.sh/TOPIC")
	case strings.Contains(u.RawQuery, " "):
		err = errors.New("has a space in its query; write it as %20")
	}
	if err != nil {
		return nil, err
	}
	if d.plain && u.User != nil && !d.loopback() {
		return nil, errors.New("would send a password without TLS, which is allowed only to this machine (localhost)")
	}
	return d, nil
}

func (d *Destination) loopback() bool {
	return d.url.Hostname() == "localhost" || net.ParseIP(d.url.Hostname()).IsLoopback()
}

func (d *Destination) parseMail() error {
	// In a query, + stands for a space; in an address, it is meant literally.
	query, err := url.ParseQuery(strings.ReplaceAll(d.url.RawQuery, "+", "%2B"))
	for key := range query {
		if key != "to" && key != "from" && key != "tls" {
			err = errors.ErrUnsupported
		}
	}
	if err != nil || strings.Trim(d.url.Path, "/") != "" {
		return errors.New("takes no path, and only the parameters to, from and tls; " + encodingHint)
	}
	for to := range strings.SplitSeq(strings.Join(query["to"], ","), ",") {
		if !isAddress(to) {
			return errors.New("needs mail addresses in the parameter to, as in smtp://HOST?to=a@example.org,b@example.org")
		}
		d.to = append(d.to, to)
	}
	// Many servers accept only the sender who has logged in.
	if d.from = d.url.User.Username(); !isAddress(d.from) {
		d.from = d.to[0]
	}
	if d.from = cmp.Or(query.Get("from"), d.from); !isAddress(d.from) {
		return errors.New("needs one mail address in the parameter from")
	}
	if password, _ := d.url.User.Password(); d.url.User != nil && (password == "" || d.url.User.Username() == "") {
		return errors.New("needs both a user and a password, or neither")
	}
	switch mode := query.Get("tls"); {
	case mode == "":
		// A local mail server rarely has a certificate for the name localhost.
		d.plain = d.scheme == "smtp" && d.loopback()
	case d.scheme == "smtp" && (mode == "none" || mode == "starttls"):
		d.plain = mode == "none"
	default:
		return errors.New("takes tls=starttls or tls=none, and only with smtp://")
	}
	return nil
}

func isAddress(text string) bool {
	a, err := mail.ParseAddress(text)
	return err == nil && a.Address == text
}
