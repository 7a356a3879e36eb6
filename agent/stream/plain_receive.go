package stream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"tarn/zfs"
)

// errNoPlain: the source offered a plain connection that cannot be opened.
var errNoPlain = errors.New("no plain connection")

// plainAgain is how long the client uses only TLS after a plain connection failed.
const plainAgain = 10 * time.Minute

func (c *Client) offersPlain(h *hostClients) bool {
	if len(c.cfg.PlainNetworks) == 0 {
		return false
	}
	failed := h.noPlain.Load()
	return failed == nil || time.Since(*failed) > plainAgain
}

// openPlain connects to the address in the source's offer and sends the ticket. It refuses an address
// outside the trusted networks.
func (c *Client) openPlain(ctx context.Context, p *Pull, header string) error {
	var offer plainOffer
	if err := decodeStrict(strings.NewReader(header), maxHeaderBytes, &offer); err != nil {
		return fmt.Errorf("decode %s: %w", headerPlain, err)
	}
	at, err := netip.ParseAddrPort(offer.Address)
	if err != nil || len(offer.Ticket) != ticketBytes || !within(c.cfg.PlainNetworks, at.Addr().Unmap()) {
		return fmt.Errorf("source offers its stream at %q, which is not in a trusted network: %w (%w)", offer.Address, zfs.ErrInvalid, errNoPlain)
	}
	conn, err := c.cfg.Dial.Within(ctx, c.cfg.DialTimeout, "tcp", offer.Address)
	if err != nil {
		return fmt.Errorf("connect to plain stream: %v: %w (%w)", err, ErrUnreachable, errNoPlain)
	}
	if _, err := conn.Write(offer.Ticket); err != nil {
		_ = conn.Close()
		return fmt.Errorf("show ticket: %v: %w (%w)", err, ErrUnreachable, errNoPlain)
	}
	p.plain = conn.(*net.TCPConn)
	context.AfterFunc(p.ctx, func() { _ = conn.Close() })
	return nil
}
