package stream

import (
	"context"
	"fmt"
	"io"
	"net/http"
)

// maxKeyBody bounds the answer. The key store checks its exact size.
const maxKeyBody = 1 << 10

// key answers with the share's encryption key. Unlike a stream, that never leaves TLS.
func (s *Server) key(w http.ResponseWriter, r *http.Request) {
	key, err := s.grantKey(r)
	defer clear(key)
	if err != nil {
		s.fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	if _, err := w.Write(key); err != nil {
		s.cfg.Logger.Debug("answer with a key", "err", err)
	}
}

func (s *Server) grantKey(r *http.Request) ([]byte, error) {
	req, err := decodePull(r.Body)
	if err != nil {
		return nil, err
	}
	g, err := s.grant(r, req)
	if err != nil {
		return nil, err
	}
	if g.Key == nil {
		return nil, fmt.Errorf("replica %s is not to have the key: %w", req.Replica, ErrDenied)
	}
	key, err := g.Key()
	if err != nil {
		return nil, fmt.Errorf("no key for replica %s: %v: %w", req.Replica, err, ErrNothing)
	}
	s.cfg.Logger.Info("gave the encryption key to the host of a copy", "share", req.Share, "replica", req.Replica)
	return key, nil
}

// Key fetches the share's encryption key from a source.
func (c *Client) Key(ctx context.Context, req Request) ([]byte, error) {
	h := c.host(req.Source.GetHostId())
	ctx, cancel := h.begin(ctx)
	defer cancel(nil)
	resp, err := c.post(ctx, h.properties, req.Source, pathKey, req.body())
	if err != nil {
		return nil, err
	}
	defer drainAndClose(resp.Body)
	if resp.StatusCode != http.StatusOK {
		_, err = stepOf(resp)
		return nil, fmt.Errorf("ask for the key: %s: %w", resp.Status, err)
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxKeyBody))
}
