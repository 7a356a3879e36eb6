package identity

import (
	"crypto/x509"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestRenewalKeepsNamesAndLifetime(t *testing.T) {
	ca, _ := NewCA("test")
	issue := func(s Subject) *x509.Certificate {
		text, _, err := ca.IssueKey(s)
		cert, unparsed := parseCertPEM(text)
		if err != nil || unparsed != nil {
			t.Fatal(err, unparsed)
		}
		return cert
	}
	next := Subject{Role: RoleControl, ID: uuid.NewString(), IPs: []net.IP{net.IPv4(192, 0, 2, 2)}}
	for chosen, want := range map[time.Duration]time.Duration{time.Hour: time.Hour, 90 * 24 * time.Hour: 90 * 24 * time.Hour, time.Minute: DefaultTTL} {
		cert := issue(Subject{Role: RoleControl, ID: next.ID, DNSNames: []string{"tarn.test"}, IPs: []net.IP{net.IPv4(192, 0, 2, 1)}, TTL: chosen})
		cert = issue(next.Continuing(issue(next.Continuing(cert))))
		if got := fmt.Sprint(cert.DNSNames, cert.IPAddresses, cert.NotAfter.Sub(cert.NotBefore)-backdate); got != "[tarn.test] [192.0.2.1 192.0.2.2] "+want.String() {
			t.Errorf("after %s: %s", chosen, got)
		}
		if other := (Subject{Role: RoleAgent}).Continuing(cert); len(other.DNSNames) > 0 || other.TTL != 0 {
			t.Errorf("another role gets %+v", other)
		}
	}
}
