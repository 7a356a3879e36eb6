package notify_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"log"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"tarn/controlplane/notify"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// oddMessage is about a share whose name looks like headers and markup.
func oddMessage() *tarnv1.Notification {
	p := down("a")
	p.Text = "share \"bücher: <!channel> @all ``` =?utf-8?q?x?=\r\nBcc: x@example.org\" is not served: see `tarn status`"
	return notify.MessageAbout(p)
}

const oddSubject = "[tarn] share \"bücher: <!channel> @all ``` = ?utf-8?q?x?=  Bcc: x@example.org\" is not served"

func send(ctx context.Context, s notify.Sender, url string, m *tarnv1.Notification) error {
	return s.Send(ctx, &raftv1.ReceiverRecord{Url: url, SigningKey: []byte("key")}, m)
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET") {
		t.Errorf("error %v, want %q and no secret", err, want)
	}
}

// URLs that are only parsed, with what is shown of them, or a part of the error.
var urls = map[string]string{
	"smtp://me:SECRET@mail.example.org?to=a+b@example.org,c@example.org": "smtp://mail.example.org to a+b@example.org, c@example.org",
	"smtp://me:SECRET@[::1]:25/?to=root@localhost":                       "smtp://[::1]:25 to root@localhost",
	"smtp://mail.example.org?to=a@example.org&tls=none":                  "smtp://mail.example.org to a@example.org",
	"https://me:SECRET@example.org/SECRET?SECRET":                        "https://example.org",
	"ntfy://:SECRET@example.org/SECRET":                                  "ntfy://example.org",
	"heartbeat+http://example.org:3001/api/push/SECRET?status=up":        "heartbeat+http://example.org:3001",
	"smtp://me:SECRET@mail.example.org?to=a@example.org&tls=none":        "without TLS",
	"http://me:SECRET@example.org/":                                      "without TLS",
	"ntfy+http://:SECRET@example.org/topic":                              "without TLS",
	"smtp://me:SECRET/x@mail.example.org?to=a@example.org":               "%2F",
	"smtp://me:12/SECRET@mail.example.org?to=a@example.org":              "%2F",
	"https://me:12#SECRET@example.org":                                   "%23",
	"smtp://mail.example.org?to=a@example.org&SECRET=1":                  "only the parameters",
	"smtp://mail.example.org?to=a@example.org%0d%0aBcc:SECRET":           "parameter to",
	"smtp://mail.example.org":                                            "parameter to",
	"smtp://SECRET@mail.example.org?to=a@example.org":                    "both a user and a password",
	"smtps://mail.example.org?to=a@example.org&tls=none":                 "only with smtp://",
	"https://example.org:99999/SECRET":                                   "port",
	"ntfy://SECRET":                                                      "topic",
	"SECRET":                                                             "must begin with",
}

func TestURLs(t *testing.T) {
	for url, want := range urls {
		if d, err := notify.ParseURL(url); err != nil {
			wantError(t, err, want)
		} else if d.String() != want {
			t.Errorf("%s is shown as %s, want %s", url, d, want)
		}
	}
}

func FuzzParseURL(f *testing.F) {
	for url := range urls {
		f.Add(url)
	}
	f.Fuzz(func(t *testing.T, url string) {
		if d, err := notify.ParseURL(url); err == nil && strings.ContainsAny(d.String(), "\r\n") {
			t.Errorf("%q is shown as %q", url, d)
		}
	})
}

// The values are the example of the Standard Webhooks libraries.
func TestSignature(t *testing.T) {
	const secret = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	key, _ := base64.StdEncoding.DecodeString(secret)
	h := http.Header{}
	notify.Sign(h, key, "msg_p5jXN8AQM9LWM0D4loKWxJek", time.Unix(1614265330, 0), []byte(`{"test": 2432232314}`))
	if h.Get("webhook-signature") != "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=" || notify.SigningSecret(key) != "whsec_"+secret {
		t.Error(h)
	}
}

// webServer starts an HTTPS server, and returns it with a sender that trusts it.
func webServer(t *testing.T, h http.HandlerFunc) (*httptest.Server, notify.Sender) {
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())
	return s, notify.Sender{Roots: roots}
}

func TestHTTPReceivers(t *testing.T) {
	type request struct {
		*http.Request
		body []byte
	}
	requests := make(chan request, 1)
	s, sender := webServer(t, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- request{r, body}
	})
	m, at := oddMessage(), s.Listener.Addr().String()
	deliver := func(url string) request {
		if err := send(t.Context(), sender, url, m); err != nil {
			t.Fatal(err)
		}
		return <-requests
	}

	r := deliver("https://me:pw@" + at + "/hook")
	var payload struct {
		Text string
		Data struct{ Began []struct{ Kind string } }
	}
	stamp, _ := strconv.ParseInt(r.Header.Get("webhook-timestamp"), 10, 64)
	want := http.Header{}
	notify.Sign(want, []byte("key"), m.GetId(), time.Unix(stamp, 0), r.body)
	if _, pw, _ := r.BasicAuth(); json.Unmarshal(r.body, &payload) != nil || pw != "pw" || r.Header.Get("webhook-signature") != want.Get("webhook-signature") {
		t.Fatalf("webhook: %v %s", r.Header, r.body)
	}
	if inner := strings.TrimSuffix(strings.TrimPrefix(payload.Text, "```\n"), "\n```"); strings.ContainsAny(inner, "<>`") || inner == payload.Text ||
		payload.Data.Began[0].Kind != "PROBLEM_KIND_HOST_DOWN" {
		t.Errorf("webhook: %s", r.body)
	}

	var chat map[string]string
	if r = deliver("chat+https://" + at + "/hooks/x"); json.Unmarshal(r.body, &chat) != nil || len(chat) != 1 || chat["text"] != payload.Text {
		t.Errorf("chat: %s", r.body)
	}

	r = deliver("ntfy://:tk_1@" + at + "/topic")
	title, _ := new(mime.WordDecoder).DecodeHeader(r.Header.Get("Title"))
	if title != oddSubject || r.URL.Path != "/topic" || r.Header.Get("Authorization") != "Bearer tk_1" || r.Header.Get("Priority") != "high" ||
		!strings.Contains(string(r.body), "next: tarn host failover a") {
		t.Errorf("ntfy: %q %v %s", title, r.Header, r.body)
	}

	if r = deliver("heartbeat+https://" + at + "/api/push/x?status=up&ping="); r.Method != "GET" || r.RequestURI != "/api/push/x?status=up&ping=" || len(r.body) > 0 {
		t.Errorf("heartbeat: %s %s %s", r.Method, r.RequestURI, r.body)
	}
}

func TestHTTPFailures(t *testing.T) {
	for want, h := range map[string]http.HandlerFunc{
		"HTTP 500":            func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.RequestURI, 500) },
		"message was refused": func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.RequestURI, 400) },
		"redirects are not followed": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "/SECRET/", http.StatusTemporaryRedirect)
		},
		"does not know this check": func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "OK (not found)") },
		"is not HTTP":              func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X", strings.Repeat("SECRET", 1<<17)) },
	} {
		s, sender := webServer(t, h)
		wantError(t, send(t.Context(), sender, "heartbeat+"+s.URL+"/SECRET", nil), want)
	}
	s, sender := webServer(t, func(w http.ResponseWriter, _ *http.Request) {
		for err := error(nil); err == nil; {
			_, err = w.Write(make([]byte, 1024))
		}
	})
	if err := send(t.Context(), sender, "heartbeat+"+s.URL, nil); err != nil {
		t.Errorf("an endless body: %v", err)
	}
	wantError(t, send(t.Context(), notify.Sender{Roots: x509.NewCertPool()}, s.URL+"/SECRET", oddMessage()), "certificate is not trusted")
}

func listen(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func TestServersThatHangOrRefuse(t *testing.T) {
	for _, form := range []string{"http://AT/SECRET", "https://AT/SECRET", "smtp://me:SECRET@AT?to=a@example.org", "smtps://me:SECRET@AT?to=a@example.org"} {
		l := listen(t) // it accepts nothing, so connections hang in its queue
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		wantError(t, send(ctx, notify.Sender{}, strings.Replace(form, "AT", l.Addr().String(), 1), oddMessage()), "no answer in time")
		cancel()
		// The local port of an open connection is ours, and has no listener.
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		wantError(t, send(t.Context(), notify.Sender{}, strings.Replace(form, "AT", conn.LocalAddr().String(), 1), oddMessage()), "connection refused")
		_ = conn.Close()
	}
}

// mailbox is the session of an SMTP server that knows one password, and one recipient.
type mailbox struct {
	conn *smtp.Conn
	got  chan<- delivered
	delivered
}

type delivered struct {
	user, from, data string
	encrypted        bool
}

func (m *mailbox) AuthMechanisms() []string { return []string{sasl.Plain} }
func (m *mailbox) Reset()                   {}
func (m *mailbox) Logout() error            { return nil }

func (m *mailbox) Auth(string) (sasl.Server, error) {
	return sasl.NewPlainServer(func(_, user, password string) error {
		if m.user = user; password != "p@ss/word" {
			return &smtp.SMTPError{Code: 535, Message: "not " + password}
		}
		return nil
	}), nil
}

func (m *mailbox) Mail(from string, _ *smtp.MailOptions) error {
	m.from = from
	return nil
}

func (m *mailbox) Rcpt(to string, _ *smtp.RcptOptions) error {
	if to != "ops@example.org" {
		return &smtp.SMTPError{Code: 550, Message: "SECRET"}
	}
	return nil
}

func (m *mailbox) Data(r io.Reader) error {
	data, err := io.ReadAll(r)
	if m.from == "spam@example.org" {
		return &smtp.SMTPError{Code: 554, Message: "SECRET"}
	}
	_, m.encrypted = m.conn.TLSConnectionState()
	m.data = string(data)
	m.got <- m.delivered
	return err
}

func mailServer(t *testing.T, l net.Listener, startTLS *tls.Config, got chan<- delivered) string {
	s := smtp.NewServer(smtp.BackendFunc(func(c *smtp.Conn) (smtp.Session, error) { return &mailbox{conn: c, got: got}, nil }))
	s.TLSConfig, s.AllowInsecureAuth, s.ErrorLog = startTLS, true, log.New(io.Discard, "", 0)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { _ = s.Close() })
	return l.Addr().String()
}

func TestMail(t *testing.T) {
	web, sender := webServer(t, nil) // for its certificate
	conf := &tls.Config{Certificates: web.TLS.Certificates}
	got := make(chan delivered, 1)
	plain, starttls, implicit := mailServer(t, listen(t), nil, got), mailServer(t, listen(t), conf, got), mailServer(t, tls.NewListener(listen(t), conf), nil, got)
	const login, to = "me@example.org:p@ss%2Fword@", "?to=ops@example.org"
	m := oddMessage()
	for url, want := range map[string]delivered{
		"smtp://" + plain + to:                              {from: "ops@example.org"},
		"smtp://" + login + plain + to:                      {user: "me@example.org", from: "me@example.org"},
		"smtp://" + login + starttls + to + "&tls=starttls": {user: "me@example.org", from: "me@example.org", encrypted: true},
		"smtps://" + login + implicit + to + "&from=t@x.eu": {user: "me@example.org", from: "t@x.eu", encrypted: true},
	} {
		if err := send(t.Context(), sender, url, m); err != nil {
			t.Fatalf("%s: %v", url, err)
		}
		d := <-got
		parsed, err := mail.ReadMessage(strings.NewReader(d.data))
		if err != nil {
			t.Fatal(err)
		}
		subject, _ := new(mime.WordDecoder).DecodeHeader(parsed.Header.Get("Subject"))
		body, _ := io.ReadAll(quotedprintable.NewReader(parsed.Body))
		if want.data = d.data; d != want || subject != oddSubject || parsed.Header.Get("Bcc") != "" ||
			!strings.Contains(parsed.Header.Get("Message-Id"), m.GetId()) || !strings.Contains(string(body), "next: tarn host failover a") {
			t.Errorf("%s: %q in %+v", url, subject, d)
		}
	}
	for url, want := range map[string]string{
		"smtp://me:SECRET@" + plain + to:                   "refuses the login with SMTP 535",
		"smtp://me:SECRET@" + plain + to + "&tls=starttls": "offers no STARTTLS",
		"smtps://me:SECRET@" + plain + to:                  "does not speak TLS",
		"smtp://" + plain + "?to=typo@example.org":         "refuses a recipient with SMTP 550",
	} {
		wantError(t, send(t.Context(), sender, url, m), want)
	}
	err := send(t.Context(), sender, "smtp://"+plain+"?to=gone@example.org,ops@example.org", m)
	if wantError(t, err, "but not gone@example.org"); !errors.Is(err, notify.ErrPartial) || len(got) != 1 {
		t.Errorf("with one refused address, %d mails arrive: %v", len(got), err)
	}
	if err := send(t.Context(), sender, "smtp://"+plain+to+"&from=spam@example.org", m); !errors.Is(err, notify.ErrContent) {
		t.Errorf("refused content: %v", err)
	}
	wantError(t, send(t.Context(), notify.Sender{Roots: x509.NewCertPool()}, "smtp://me:SECRET@"+starttls+to+"&tls=starttls", m), "certificate is not trusted")
}
