package gossip

import (
	"errors"
	"fmt"
	"net/netip"
)

// Reasons for keeping a member out of the ring.
var (
	// ErrStranger means that the cluster has no host or control-plane node with that name and role.
	ErrStranger = errors.New("nobody of this cluster has that name")
	// ErrAddress means that the name is registered under another address.
	ErrAddress = errors.New("not where the owner of that name is registered")
)

// Registered is the role and address that a member has registered with the control plane,
// authenticated by its certificate. The ring's key proves less, since all members share it.
type Registered struct {
	Role Role
	// Addr is the member's gossip IP:port. Port 0 matches any port of that IP, and an empty Addr
	// matches any address.
	Addr string
}

// Confirm returns nil if m has the registered role and address. Otherwise the error wraps ErrStranger
// or ErrAddress.
func (r Registered) Confirm(m Member) error {
	if r.Role != m.Meta.Role {
		return fmt.Errorf("%w: %s calls itself %s, and is registered as %s", ErrStranger, m.Name, m.Meta.Role, r.Role)
	}
	if r.Addr == "" || r.Addr == m.Addr {
		return nil
	}
	want, err := netip.ParseAddrPort(r.Addr)
	have, errHave := netip.ParseAddrPort(m.Addr)
	if err == nil && errHave == nil && want.Addr().Unmap() == have.Addr().Unmap() && (want.Port() == 0 || want.Port() == have.Port()) {
		return nil
	}
	return fmt.Errorf("%w: %s is at %s, registered is %s", ErrAddress, m.Name, m.Addr, r.Addr)
}

// Reachable reports whether Addr is a complete IP:port that can be joined.
func (r Registered) Reachable() bool {
	at, err := netip.ParseAddrPort(r.Addr)
	return err == nil && at.Port() != 0
}

// Reason returns the metric label for the error with which a member was refused.
func Reason(err error) string {
	switch {
	case errors.Is(err, ErrStranger):
		return "stranger"
	case errors.Is(err, ErrAddress):
		return "address"
	}
	return "malformed"
}

// String returns the role's name, as in certificates.
func (r Role) String() string {
	switch r {
	case RoleAgent:
		return "agent"
	case RoleControl:
		return "control"
	}
	return "unknown"
}
