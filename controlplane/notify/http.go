package notify

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	tarnv1 "tarn/proto/tarn/v1"
)

// maxChatText keeps a text below 4,096 bytes, from which ntfy turns it into an attachment, and below
// 4,000 characters, from which Slack splits it.
const maxChatText = 3800

func (s Sender) sendHTTP(ctx context.Context, to *Destination, key []byte, m *tarnv1.Notification) error {
	req, err := newRequest(ctx, to, key, m)
	if err != nil {
		return errors.New("no request can be made from its URL")
	}
	// Unlike a client, a transport follows no redirect, and does not put the URL into its errors.
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: s.Roots}, TLSHandshakeTimeout: sendTime,
		DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: maxResponse,
	}
	transport.OnProxyConnectResponse = func(_ context.Context, _ *url.URL, _ *http.Request, res *http.Response) error {
		if res.StatusCode != http.StatusOK {
			return proxyRefusal(res.StatusCode)
		}
		return nil
	}
	defer transport.CloseIdleConnections()
	res, err := transport.RoundTrip(req)
	if refusal, ok := errors.AsType[proxyRefusal](err); ok {
		return refusal
	}
	if err != nil {
		return connectionError(ctx, err, "the connection was closed, or the answer is not HTTP")
	}
	defer res.Body.Close()
	status := strings.TrimSpace(fmt.Sprintf("HTTP %d %s", res.StatusCode, http.StatusText(res.StatusCode)))
	switch code := res.StatusCode; {
	case code == http.StatusBadRequest, code == http.StatusRequestEntityTooLarge, code == http.StatusUnprocessableEntity:
		return fmt.Errorf("%w with %s", errContent, status)
	case code/100 == 3:
		return fmt.Errorf("it answers %s, and redirects are not followed", status)
	case code/100 != 2:
		return fmt.Errorf("it answers %s", status)
	case to.Kind == kindHeartbeat:
		// Healthchecks answers 200 for an unknown check too.
		if body, _ := io.ReadAll(io.LimitReader(res.Body, 64)); string(body) == "OK (not found)" {
			return errors.New("the service does not know this check")
		}
	}
	return nil
}

// proxyRefusal is the status with which a proxy has refused a tunnel.
type proxyRefusal int

// Error implements error.
func (code proxyRefusal) Error() string {
	return fmt.Sprintf("the proxy answers HTTP %d %s; check HTTPS_PROXY of the control-plane nodes", int(code), http.StatusText(int(code)))
}

func newRequest(ctx context.Context, to *Destination, key []byte, m *tarnv1.Notification) (req *http.Request, err error) {
	method, header := http.MethodPost, http.Header{"User-Agent": {"tarn"}}
	var body []byte
	switch to.Kind {
	case kindHeartbeat:
		method = http.MethodGet // both Healthchecks and Uptime Kuma take it
	case kindNtfy:
		body = []byte(cut(bodyOf(m), maxChatText))
		header.Set("Title", mime.BEncoding.Encode("utf-8", m.GetSubject()))
		if len(m.GetFailovers()) > 0 || slices.ContainsFunc(m.GetBegan(), isCritical) {
			header.Set("Priority", "high")
		}
	case kindChat: // Mattermost takes a field "type" for the type of the post, and refuses it
		if body, err = json.Marshal(map[string]string{"text": chatText(m)}); err != nil {
			return nil, err
		}
		header.Set("Content-Type", "application/json")
	default:
		if body, err = webhookBody(m); err != nil {
			return nil, err
		}
		header.Set("Content-Type", "application/json")
		sign(header, key, m.GetId(), time.Now(), body)
	}
	if req, err = http.NewRequestWithContext(ctx, method, to.url.String(), bytes.NewReader(body)); err != nil {
		return nil, err
	}
	req.Header = header
	switch password, _ := to.url.User.Password(); {
	case to.url.User == nil:
	case to.Kind == kindNtfy && to.url.User.Username() == "":
		header.Set("Authorization", "Bearer "+password)
	default:
		req.SetBasicAuth(to.url.User.Username(), password)
	}
	return req, nil
}

// webhookBody returns the payload that Standard Webhooks recommends, with the field text for chat
// services.
func webhookBody(m *tarnv1.Notification) ([]byte, error) {
	data, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err != nil {
		return nil, err
	}
	return json.Marshal(map[string]any{
		"type": "tarn.notification", "timestamp": m.GetCreatedAt().AsTime(), "data": json.RawMessage(data), "text": chatText(m),
	})
}

// chatText returns the message as a code block, in which Slack and Mattermost apply no markup and
// mention no user. Slack needs &, < and > escaped even there.
func chatText(m *tarnv1.Notification) string {
	escape := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "`", "'")
	return "```\n" + cut(escape.Replace(m.GetSubject()+"\n\n"+bodyOf(m)), maxChatText) + "\n```"
}

// sign sets the headers of Standard Webhooks 1.0.
func sign(header http.Header, key []byte, id string, now time.Time, body []byte) {
	stamp := strconv.FormatInt(now.Unix(), 10)
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(id + "." + stamp + "."))
	mac.Write(body)
	header.Set("Webhook-Id", id)
	header.Set("Webhook-Timestamp", stamp)
	header.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
}

// SigningSecret returns a webhook's key in the form that the libraries of Standard Webhooks take, or ""
// for no key.
func SigningSecret(key []byte) string {
	if len(key) == 0 {
		return ""
	}
	return "whsec_" + base64.StdEncoding.EncodeToString(key)
}
