package identity

import (
	"cmp"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// keptIPs limits the former addresses in a renewed certificate.
const keptIPs = 16

// Continuing returns s with the names of the certificate that it replaces, and with its lifetime unless s has one. It
// returns s itself if former is nil, or has another role.
func (s Subject) Continuing(former *x509.Certificate) Subject {
	if former == nil {
		return s
	}
	if id, err := FromCertificate(former); err != nil || id.Role != s.Role || s.Role == RoleOffsite {
		return s
	}
	s.DNSNames = slices.Compact(slices.Sorted(slices.Values(slices.Concat(former.DNSNames, s.DNSNames))))
	kept := former.IPAddresses[:min(len(former.IPAddresses), keptIPs)]
	s.IPs = slices.Concat(kept, slices.DeleteFunc(slices.Clone(s.IPs), func(ip net.IP) bool { return slices.ContainsFunc(kept, ip.Equal) }))
	// The authority's end has cut an odd lifetime short. One below backdate would be due for renewal at once.
	if life := former.NotAfter.Sub(former.NotBefore) - backdate; life%time.Minute == 0 && life >= backdate {
		s.TTL = cmp.Or(s.TTL, life)
	}
	return s
}

// CertificateIn returns the certificate in a node's directory, even if that has ended, or nil.
func CertificateIn(dir string) *x509.Certificate {
	text, _ := os.ReadFile(filepath.Join(dir, CertFile))
	cert, _ := parseCertPEM(text)
	return cert
}
