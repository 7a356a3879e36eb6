package stream

import (
	"context"
	"crypto/tls"
	"net/http"
)

// A clone of a machine has the certificate of its original. Only the running process tells the two apart.

const (
	pathInstance   = "/v1/instance"
	headerInstance = "Tarn-Instance"
)

func (s *Server) tellInstance(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set(headerInstance, s.instance)
}

// AskInstance returns the connection's state, and a random text that differs between any two Servers.
func AskInstance(ctx context.Context, config *tls.Config, address string) (peer tls.ConnectionState, instance string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+pathInstance, nil)
	if err != nil {
		return peer, "", err
	}
	answer, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true, ForceAttemptHTTP2: true}).RoundTrip(req)
	if err != nil {
		return peer, "", err
	}
	return *answer.TLS, answer.Header.Get(headerInstance), answer.Body.Close()
}
