package api

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"tarn/controlplane/audit"
	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/controlplane/problem"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// RenewEnded implements tarnv1connect.JoinServiceHandler. docs/operate/security.md has its rules.
func (s *joins) RenewEnded(ctx context.Context, req *tarnv1.RenewEndedRequest) (*tarnv1.RenewResponse, error) {
	ca := s.Authority.CA
	if ca == nil {
		return nil, gate.Refused(cause.Misconfigured, "", "this node has no key of the authority; ask one that has ca.key")
	}
	who, ended, err := ca.Endorser(req.GetCsr(), req.GetCertificate(), req.GetSignature())
	if err != nil || who.Role != identity.RoleAgent && who.Role != identity.RoleOffsite || ended.After(time.Now()) {
		return nil, gate.Denied("that is no ended certificate of a host of this cluster")
	}
	if err := s.checkReturn(ctx, who.ID, ended); err != nil {
		return nil, err
	}
	entry := audit.Entry{Actor: who.URI(), Action: tarnv1connect.JoinServiceRenewEndedProcedure[1:], RequestID: gate.From(ctx).RequestID}
	entry.Details = fmt.Sprintf("its certificate ended at %s; asked from %v", ended.Format(time.RFC3339), callerIP(ctx))
	if err := s.Audit.Intend(entry); err != nil {
		return nil, fmt.Errorf("write the audit file: %w", err)
	}
	s.Logger.Warn("a host whose certificate had ended gets a new one", "host", who.ID, "ended", ended)
	subject := identity.Subject{Role: who.Role, ID: who.ID}
	if who.Role == identity.RoleAgent {
		subject.IPs = callerIP(ctx)
	}
	former, _ := x509.ParseCertificate(req.GetCertificate()) // Endorser has parsed it
	cert, err := ca.IssueCSR(subject.Continuing(former), req.GetCsr())
	return &tarnv1.RenewResponse{Certificate: cert, Ca: ca.CertPEM()}, err
}

// checkReturn refuses a host that may not return with a certificate of that end. Only the leader decides, except for the
// agent on a node's own machine.
func (s *joins) checkReturn(ctx context.Context, id string, ended time.Time) (err error) {
	v := s.State.View()
	h, _ := v.Host(id)
	own := s.isOwnMachine(ctx, h)
	if !own {
		if v, err = s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE); cmp.Or(err, s.checkLeading()) != nil {
			return cmp.Or(err, s.checkLeading())
		}
	}
	h, member := v.Host(id)
	seen, heard := s.Soft.Host(id)
	why := "its certificate ended at " + ended.Format(time.RFC3339)
	switch last := h.GetCertificateEndsAt(); {
	case !member || v.Revoked(id):
		return gate.Revoked("host %s was removed or revoked", id)
	case heard && seen.At.After(ended) && seen.CertificateEnds.AsTime().After(ended):
		return gate.Denied("host %s has a newer certificate", id)
	case own && !(h.GetState() == tarnv1.HostState_HOST_STATE_UP && last.AsTime().After(time.Now())):
		return nil
	case last != nil && !last.AsTime().Equal(ended) || last == nil && (h.GetState() != tarnv1.HostState_HOST_STATE_DOWN || h.GetUpdatedAt().AsTime().After(ended)):
		// A record that is older than the certificate, as after a restore, may lack later ones too.
		why += ", and the host may have used a newer one"
	case time.Since(ended) > s.Upkeep.RenewEnded:
		why += ", longer ago than hosts.renew_ended allows"
	case !heard && h.GetState() == tarnv1.HostState_HOST_STATE_UP: // the agent asks again
		return gate.Denied("host %s is not yet seen down, and may still report with a newer certificate", id)
	default:
		return nil
	}
	why += fmt.Sprintf(". Run `%s`, which prints the command for that host", problem.RejoinCommand(h))
	s.Soft.Refuse(id, &tarnv1.Host{Name: h.GetName()}, why, time.Now())
	return gate.Denied("host %s: %s", id, why)
}

// isOwnMachine reports whether a host has registered with an address of this machine, and calls from there. That machine has the
// authority's key anyway. h may be nil.
func (s *joins) isOwnMachine(ctx context.Context, h *tarnv1.Host) bool {
	own, _, _ := net.SplitHostPort(s.Upkeep.Address)
	registered, _, _ := net.SplitHostPort(h.GetAddress())
	called, _ := ctx.Value(http.LocalAddrContextKey).(*net.TCPAddr)
	local := func(ip net.IP) bool { return ip.IsLoopback() || called != nil && ip.Equal(called.IP) }
	return slices.ContainsFunc(callerIP(ctx), local) && registered != "" && (own == registered || isOnInterface(ctx, registered))
}

// isOnInterface reports whether a name or an address is that of a network interface of this machine, other than loopback.
func isOnInterface(ctx context.Context, host string) bool {
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", host) // a failure means no
	own, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		prefix, ok := a.(*net.IPNet)
		return ok && !prefix.IP.IsLoopback() && slices.ContainsFunc(ips, prefix.IP.Equal)
	})
}
