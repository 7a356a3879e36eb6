package stream

import (
	"context"
	"fmt"
)

// Sever aborts all requests and streams, including plain ones, to a host that ClientConfig.Refuse now
// refuses, and closes its connections. The aborted calls return the reason.
func (c *Client) Sever(hostID string) {
	c.mu.Lock()
	h, met := c.hosts[hostID]
	c.mu.Unlock()
	if !met {
		return
	}
	h.end(c.refuse(hostID))
	h.closeIdle()
}

// refuse returns an error that wraps ErrDenied if the host must not be contacted, and otherwise nil.
func (c *Client) refuse(hostID string) error {
	if c.cfg.Refuse == nil {
		return nil
	}
	if err := c.cfg.Refuse(hostID); err != nil {
		return fmt.Errorf("source: %w: %w", err, ErrDenied)
	}
	return nil
}

// begin returns the context for one request and registers it, so that end can cancel it. Call begin
// before refuse: a request that registers too late for end is then stopped by refuse.
func (h *hostClients) begin(parent context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	h.mu.Lock()
	h.running[&cancel] = struct{}{}
	h.mu.Unlock()
	context.AfterFunc(ctx, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.running, &cancel)
	})
	return ctx, cancel
}

func (h *hostClients) end(why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for cancel := range h.running {
		(*cancel)(why) // the AfterFunc in begin runs on another goroutine, so it cannot deadlock
	}
}
