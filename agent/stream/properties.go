package stream

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
)

// maxPropertiesBody bounds the answer: a hundred user properties of 8 KiB, escaped.
const maxPropertiesBody = 8 << 20

// Properties are the ZFS properties that a source's copies shall have.
type Properties struct {
	// Serial changes whenever Values or Quotas do. The source's heads include it, so that followers know when to
	// fetch the properties again.
	Serial uint64 `json:"serial"`
	// Values are untrusted input. They are nil if the source's Grant has no Properties.
	Values map[string]string `json:"values"`
	// Quotas are the share's quotas and reservations, which copies only record. They are untrusted, and "" if unknown.
	Quotas string `json:"quotas,omitempty"`
}

// SetProperties records the properties of a source replica and returns them with their serial. The
// board retains the map values.
func (b *Board) SetProperties(replicaID string, values map[string]string, quotas string) Properties {
	b.mu.Lock()
	defer b.mu.Unlock()
	if old, ok := b.properties[replicaID]; ok && maps.Equal(old.Values, values) && old.Quotas == quotas {
		return old
	}
	b.generation++
	next := Properties{Serial: b.boot + b.generation, Values: values, Quotas: quotas}
	b.properties[replicaID] = next
	if p := b.entries[replicaID]; p != nil {
		p.head.properties, p.generation = next.Serial, b.generation
		b.wakeLocked()
	}
	return next
}

func (s *Server) properties(w http.ResponseWriter, r *http.Request) {
	var g Grant
	var answer Properties
	req, err := decodePull(r.Body)
	if err == nil {
		g, err = s.grant(r, req)
	}
	if err == nil && g.Properties != nil {
		answer, err = g.Properties(r.Context())
	}
	if err != nil {
		s.fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if _, err := w.Write(encode(answer)); err != nil {
		s.cfg.Logger.Debug("answer with properties", "replica", req.Replica, "err", err)
	}
}

// Properties fetches the share's current ZFS properties from a source.
func (c *Client) Properties(ctx context.Context, req Request) (answer Properties, err error) {
	ctx, stop := context.WithTimeoutCause(ctx, answerTimeout, ErrStalled)
	defer stop()
	h := c.host(req.Source.GetHostId())
	ctx, cancel := h.begin(ctx)
	defer cancel(nil)
	req.Have, req.Token = nil, ""
	resp, err := c.post(ctx, h.properties, req.Source, pathProperties, req.body())
	if err != nil {
		return answer, err
	}
	defer drainAndClose(resp.Body)
	if resp.StatusCode != http.StatusOK {
		_, err = stepOf(resp)
		return answer, err
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxPropertiesBody)).Decode(&answer); err != nil {
		return answer, fmt.Errorf("read the share's properties: %v: %w", err, ErrUnreachable)
	}
	return answer, nil
}
